# Transactions and locks in one database do not hold up the inbox of another.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(claim_sql pass_days_sql);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	preload => 1,
	conf => [ 'autovacuum = off', 'max_prepared_transactions = 2', 'track_counts = off',
		'idem_inbox.worker = off', q{idem_inbox.naptime = '1s'} ]);
my $count = 'SELECT count(*) FROM idem_inbox;';
my $waits_for = 'SELECT max(waits_for) FROM idem_generation;';

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql, timeout => 180);
}

sql('CREATE DATABASE other');
$node->safe_psql('other', q{BEGIN; CREATE TABLE t (); PREPARE TRANSACTION 'forgotten'});
my $neighbor = $node->background_psql('other');
$neighbor->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()');

is(sql(claim_sql('m', 'c') . pass_days_sql(15, 15) . $count), "claimed\n0", 'records expire');
is(sql(q{CALL idem_unregister('c'); SELECT count(*) FROM idem_consumer}), '0', 'idem_unregister() returns');

# Snapshots of this database still count, though all have the same xmin.
sql(claim_sql('m', 'c') . q{SELECT idem_begin('unfinished', 'c');} . pass_days_sql(15));
my ($exporter, $importer, $newer) = map { $node->background_psql('postgres') } 1 .. 3;
my $begin = 'BEGIN ISOLATION LEVEL REPEATABLE READ;';
my ($pid, $snapshot) = split /\|/,
  $exporter->query_safe("$begin SELECT pg_backend_pid(), pg_export_snapshot()");
like(sql(pass_days_sql(15) . $count . $waits_for),
	qr/^21\ntransaction of pid $pid,/, 'an older snapshot is waited for, and named');
$importer->query_safe("$begin SET TRANSACTION SNAPSHOT '$snapshot'");
$exporter->query_safe('COMMIT');
sql(pass_days_sql(0));
is($importer->query_safe($count), '21', 'so is a transaction that imported it');
$newer->query_safe("$begin SELECT 1");
$importer->query_safe('COMMIT');
is(sql(pass_days_sql(0) . $count), '1', 'a newer snapshot is not');
$_->quit foreach $exporter, $importer, $newer;

like( sql(q{
		BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'ours';
		UPDATE idem_ring SET current = current;} . pass_days_sql(15) . $waits_for),
	qr/prepared transaction 'ours'/, 'a prepared transaction of this database is waited for, and named');
is(sql(q{COMMIT PREPARED 'ours'; SELECT idem_maintain()}), 'moved', 'until it ends');
$neighbor->query_safe('COMMIT');
$node->safe_psql('other', q{ROLLBACK PREPARED 'forgotten'});

sub is_maintained
{
	my ($name) = @_;

	foreach my $round (1, 2)
	{
		my $now = sql('SELECT clock_timestamp()');

		ok($node->poll_query_until('postgres', "SELECT counted_at > '$now' FROM idem_ring"),
			"$name: run $round");
	}
	return;
}

$neighbor->query_safe('BEGIN; LOCK pg_class');
sql('ALTER SYSTEM SET idem_inbox.worker = on; SELECT pg_reload_conf()');
is_maintained('pg_class of another database is locked');
$neighbor->query_safe('COMMIT');

# A worker that no timeout can end.
$neighbor->query_safe(q{
	BEGIN;
	CREATE EXTENSION idem_inbox;
	CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM pg_sleep(10000);
	EXCEPTION WHEN query_canceled THEN
		PERFORM pg_sleep(10000);
	END $$;
	CREATE TRIGGER hang BEFORE TRUNCATE ON idem_generation_1 EXECUTE FUNCTION hang();
	INSERT INTO idem_ring (current, previous_sealed, previous_age) VALUES (2, true, '1 year');
	COMMIT});
my $workers = q{FROM pg_stat_activity WHERE backend_type = 'idem_inbox worker' AND datname = 'other'};
IdemTest::poll($node, "SELECT wait_event = 'PgSleep' $workers");
is_maintained('the worker of another database hangs');
is(sql("SELECT count(*) $workers"), '1', 'the stuck database holds one worker slot');
$neighbor->quit;

$node->stop;
done_testing();
