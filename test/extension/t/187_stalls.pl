# Routine activities of a DBA, each in a database whose records are due to expire.
# Either expiry goes on, or the log and idem_health() name the cause, and the hint
# ends the stall.  ONLY=REGEX chooses among them.
#
# Subject: worker maintenance
# Depth: all

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Utils;
use Test::More;

# session: runs in a transaction that stays open.  setup: runs and commits.
# conf: settings, for which the server restarts.  then: follows the hint.
# Without "health", expiry goes on.  PID stands for the session's.
my $blocked = 'maintenance is blocked in database "shop"';
my %held = (log => qq{$blocked.*\n.*DETAIL:  The session with pid PID }, health => 'maintenance: .*blocked.* pid PID ');
my @activities = (
	{ session => 'ANALYZE', %held },
	{ session => 'ALTER TABLE idem_ring ADD note text', %held },
	{ session => q{SELECT idem_set_retention('15 days')}, %held },
	{ session => 'SAVEPOINT s; SELECT FROM idem_ring FOR UPDATE; RELEASE s', %held },
	{ session => 'SELECT FROM idem_history_segment FOR UPDATE', %held },
	{ session => 'CREATE INDEX ON idem_history_block (first_hash)', %held },
	{ session => 'GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC' },
	{ session => 'ALTER INDEX idem_record_pkey SET (fillfactor = 80)' },
	{ session => 'ANALYZE idem_record, idem_history_block' },
	{
		setup => q{BEGIN; LOCK idem_history_segment; PREPARE TRANSACTION 'it''s a migration'},
		log => qq{$blocked.*\n.*DETAIL:  Prepared transaction 'it''s a migration'},
		health => q{maintenance: .*blocked.*'it''s a migration'}
	},
	{
		setup => 'ALTER DATABASE shop SET default_transaction_read_only = on',
		log => 'skips database "shop": default_transaction_read_only',
		health => 'maintenance: .*default_transaction_read_only'
	},
	{
		setup => 'ALTER DATABASE shop IS_TEMPLATE true',
		log => 'skips database "shop": the database is a template',
		health => 'maintenance: .*template'
	},
	{
		conf => 'max_worker_processes = 1',
		log => 'too many background workers',
		health => 'maintenance: .*max_worker_processes'
	},
	{
		conf => 'max_worker_processes = 2',
		log => 'out of background worker slots',
		health => 'maintenance: .*no background worker slot'
	},
	{
		setup => q{SELECT idem_set_retention('14 days'); ALTER ROLE CURRENT_USER IN DATABASE shop SET idem_inbox.retention = '400d'},
		health => 'retention: .*idem_inbox.retention is 400 days for role',
		then => q{ALTER ROLE CURRENT_USER IN DATABASE shop RESET ALL; SELECT idem_set_retention('14 days')}
	},
	{
		session => q{SET enable_seqscan = off; SET enable_bitmapscan = off;
					 DECLARE idle CURSOR FOR SELECT consumer_id FROM idem_record ORDER BY 1; MOVE 1 IN idle},
		log => 'failed in database "shop": canceling statement due to statement timeout',
		health => 'maintenance: .*statement timeout.*vacuuming index',
		needs_operator => 1
	},
	{
		setup => q{CREATE TABLE note (segment int8 REFERENCES idem_history_segment);
				   INSERT INTO note SELECT segment_id FROM idem_history_segment},
		log => 'failed in database "shop": .*foreign key',
		health => 'maintenance: .*foreign key constraint "note_segment_fkey"'
	},
	{
		setup => q{CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''audit log is full''; END';
				   CREATE TRIGGER audit BEFORE DELETE ON idem_record FOR EACH ROW EXECUTE FUNCTION audit()},
		log => 'failed in database "shop": audit log is full',
		health => 'maintenance: .*audit log is full'
	},
	{
		setup => q{CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
				   CREATE CONSTRAINT TRIGGER audit AFTER DELETE ON idem_record INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit()},
		log => 'failed in database "shop": cannot fire deferred trigger',
		health => 'maintenance: .*Trigger audit on table public.idem_record is deferred'
	},
	{
		setup => q{CREATE TABLE audit ();
				   CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit SELECT; RETURN NULL; END';
				   CREATE TRIGGER audit AFTER DELETE ON idem_record FOR EACH ROW EXECUTE FUNCTION audit()},
		log => 'failed in database "shop": relation "audit" does not exist',
		health => 'maintenance: .*Trigger audit on table public.idem_record runs with the search path'
	},
	{
		setup => 'ALTER TABLE idem_record REPLICA IDENTITY NOTHING; CREATE PUBLICATION everything FOR ALL TABLES',
		log => 'failed in database "shop": .*replica identity',
		health => 'publications: .*no replica identity'
	},
	{ session => 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; LOCK idem_record, idem_ring IN ACCESS SHARE MODE; SELECT' },
	{ setup => 'VACUUM; ALTER DATABASE shop SET statement_timeout = 60000; ALTER DATABASE shop SET work_mem = 64' },
	{ setup => 'DROP INDEX idem_record_unfinished, idem_outbox_age' });

my $node = IdemTest::new_node('main',
	preload => 1,
	extension => 0,
	conf => [
		"idem_inbox.naptime = '1s'", 'idem_inbox.worker = off', 'autovacuum = off',
		'max_prepared_transactions = 1', 'wal_level = logical', 'log_statement = none'
	]);
my $expired = q{SELECT NOT EXISTS (SELECT FROM idem_inbox WHERE state = 'completed')};

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('shop', $query);
}

sub comes_true
{
	my ($query) = @_;

	return $node->poll_query_until('shop', $query);
}

# Packed records and rows, all of them too old.  A vacuum is pending.
sub fill_inbox
{
	$node->safe_psql('postgres', 'CREATE DATABASE shop');
	sql(q{
		CREATE EXTENSION idem_inbox;
		SELECT idem_begin('unfinished', 'c', lease => '1 year'), idem_claim(n, 'c') FROM generate_series(1, 1000) n;
		SELECT idem_pack();
		SELECT idem_claim(n, 'c') FROM generate_series(1001, 1010) n;
		SELECT idem_age('30 days')});
	return;
}

sub check_stall
{
	my ($name, $activity, $session, $pid, $log_start) = @_;
	my ($log, $health) = map { defined ? s/PID/$pid/r : undef } @$activity{qw(log health)};
	my $finding = qq{FROM idem_health() WHERE status <> 'ok' AND "check" || ': ' || detail ~ \$\$^$health\$\$};

	ok($node->wait_for_log(qr/$log/, $log_start), "$name: the log names the cause") if defined $log;
	ok(comes_true("SELECT EXISTS (SELECT $finding)"), "$name: idem_health() names the cause")
	  or diag sql('SELECT * FROM idem_health()');
	is(count_in_log($node, qr/$log/, $log_start), 1, "$name: the log does so once") if defined $log;

	$session->query_safe('COMMIT') if $activity->{needs_operator};
	sql(sql("SELECT hint $finding"));
	sql($activity->{then}) if $activity->{then};
	$node->restart if $activity->{conf};
	ok(comes_true($expired), "$name: the hint ends the stall");

	# A hint may take a step itself.
	my $now = sql('SELECT clock_timestamp()');
	ok(comes_true("SELECT max(maintained_at) > '$now' AND max(last_error) IS NULL FROM idem_generation"),
		"$name: and the worker goes on");
	$node->wait_for_log(qr/no longer blocked in database "shop"/, $log_start) if ($log // '') =~ /$blocked/;
	return;
}

foreach my $activity (@activities)
{
	my $name = ($activity->{session} // $activity->{setup} // $activity->{conf}) =~ s/\s+/ /gr;
	next if $name !~ ($ENV{ONLY} // '.');

	my $log_start = -s $node->logfile;
	fill_inbox();
	if ($activity->{conf})
	{
		$node->safe_psql('postgres', "ALTER SYSTEM SET $activity->{conf}");
		$node->restart;
	}
	my $session = $activity->{session} && $node->background_psql('shop');
	my $pid = $session ? $session->query_safe('SELECT pg_backend_pid()') : 0;
	$session->query_safe("BEGIN; $activity->{session}") if $session;
	sql($activity->{setup}) if $activity->{setup};
	set_conf($node, 'idem_inbox.worker', 'on');

	if ($activity->{health})
	{
		check_stall($name, $activity, $session, $pid, $log_start);
	}
	else
	{
		ok(comes_true($expired), "$name: expiry goes on");
	}

	# Such a session delays the vacuum, and must not be ended for that.
	if ($session && !$activity->{health})
	{
		my $finding = qq{FROM idem_health() WHERE detail ~ '^A vacuum .* pid $pid,'};

		ok(comes_true("SELECT EXISTS (SELECT $finding)"), "$name: idem_health() says that it delays a vacuum");
		sql(sql("SELECT hint $finding"));
		$session->query_safe('COMMIT');
		ok(comes_true('SELECT vacuum_after IS NULL FROM idem_ring'), "$name: which follows its commit");
	}

	$session->{run}->kill_kill if $session;
	set_conf($node, 'idem_inbox.worker', 'off');
	IdemTest::poll($node, q{SELECT bool_and(query = 'idem_inbox.worker is off') FROM pg_stat_activity WHERE backend_type LIKE 'idem_inbox%'});
	$node->safe_psql('postgres', 'DROP DATABASE shop WITH (FORCE)');
}

$node->stop;
done_testing();
