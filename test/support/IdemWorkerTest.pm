# What the TAP tests of the worker share.

package IdemWorkerTest;

use strict;
use warnings;

use Exporter 'import';
use IdemTest;
use PostgreSQL::Test::Utils;

our @EXPORT = qw(new_worker_node set_conf worker_of worker_in visits
  wait_for_visits count_in_log errors_in_log age keep_busy wait_for_packing);

# new_worker_node NAME, LINE...: a server with the worker at a quick pace, the
# extension in the database postgres, and these lines in postgresql.conf.  Each
# database is visited in each round: nobody counts what is written there.
sub new_worker_node
{
	my ($name, @conf) = @_;

	# at debug1 the postmaster tells which workers it starts
	return IdemTest::new_node(
		$name,
		preload => 1,
		conf => [ "idem_inbox.naptime = '1s'", 'log_min_messages = debug1',
			'track_counts = off', @conf ]);
}

# set_conf NODE, SETTING, VALUE: takes effect with SIGHUP.
sub set_conf
{
	my ($node, $setting, $value) = @_;

	$node->safe_psql('postgres', "ALTER SYSTEM SET $setting = '$value'");
	$node->reload;
	return;
}

# worker_of NODE, DATABASE: the name of this database's workers.
sub worker_of
{
	my ($node, $database) = @_;
	my $oid = $node->safe_psql('postgres',
		"SELECT oid FROM pg_database WHERE datname = '$database'");

	return "idem_inbox worker for database $oid";
}

# worker_in DATABASE: a query for the worker that is there now.
sub worker_in
{
	my ($database) = @_;

	return "SELECT pid, application_name, query FROM pg_stat_activity"
	  . " WHERE backend_type = 'idem_inbox worker' AND datname = '$database'";
}

# wait_for_visits NODE, WORKER, COUNT: until so many visits of this database
# have begun and ended from now on.
sub wait_for_visits
{
	my ($node, $worker, $count) = @_;
	my $begun = qr/starting background worker process "$worker"/;
	my $ended = qr/background worker "idem_inbox worker".* exited with exit code/;

	# One worker runs at a time.
	$node->wait_for_log(qr/(?:$begun(?s:.*?)$ended(?s:.*)){$count}/,
		-s $node->logfile);
	return;
}

# visits NODE, WORKER, OFFSET: how many were begun since then.
sub visits
{
	my ($node, $worker, $offset) = @_;

	return count_in_log($node,
		qr/starting background worker process "$worker"/, $offset);
}

sub count_in_log
{
	my ($node, $regexp, $offset) = @_;
	my @found = slurp_file($node->logfile, $offset // 0) =~ /$regexp/g;

	return scalar @found;
}

# errors_in_log NODE: the lines that report one, so that a failing test shows them.
# A stalled machine can exceed a step's time limit; the worker then repeats the step.
sub errors_in_log
{
	my ($node) = @_;

	return join '',
	  grep { /ERROR:|PANIC:|TRAP:|idem_inbox worker failed(?!.*due to statement timeout)/ }
	  split /^/, slurp_file($node->logfile);
}

# age NODE, DATABASE, INTERVAL: lets that time pass, by default the retention.
sub age
{
	my ($node, $database, $interval) = @_;

	$interval //= '30 days';
	# not to wait for a standby here
	$node->safe_psql($database, "SET synchronous_commit = local; SELECT idem_age('$interval')");
	return;
}

# keep_busy NODE, DATABASE: 5,000 records to pack, and a trigger that slows every
# step until busy() is dropped, so that the worker can be met there.
sub keep_busy
{
	my ($node, $database) = @_;

	$node->safe_psql($database, q{
		BEGIN;
		LOCK TABLE idem_ring;
		SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 5000)), 'busy');
		SELECT idem_age('1 hour');
		CREATE OR REPLACE FUNCTION busy() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN PERFORM pg_sleep(0.3); RETURN NULL; END';
		CREATE TRIGGER busy AFTER UPDATE ON idem_ring EXECUTE FUNCTION busy();
		COMMIT});
	return;
}

# wait_for_packing NODE, DATABASE: returns the number of packed records.
sub wait_for_packing
{
	my ($node, $database) = @_;

	$node->poll_query_until($database,
		'SELECT NOT EXISTS (SELECT FROM idem_record WHERE completed_at IS NOT NULL)')
	  or die "nothing is packed in $database";
	return $node->safe_psql($database, 'SELECT sum(records) FROM idem_segments');
}

1;
