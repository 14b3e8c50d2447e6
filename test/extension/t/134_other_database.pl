# Transactions and locks in one database do not hold up the inbox of another.
#
# Subject: table
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(claim_sql pass_days_sql);
use IdemTest qw(bare_claims);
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

# A snapshot of this database delays only vacuuming, and keeps its records.
my $reader = $node->background_psql('postgres');
sql(claim_sql('m', 'c') . pass_days_sql());
$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
is(sql(pass_days_sql(15) . $count), '0', 'records expire beside an older snapshot');
is($reader->query_safe($count), '20', 'which still sees them');
$reader->quit;

$neighbor->query_safe('COMMIT');
$node->safe_psql('other', q{ROLLBACK PREPARED 'forgotten'});

sql(pass_days_sql());
my $older = $node->background_psql('postgres');
my $pid = $older->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_backend_pid()');
like(sql(claim_sql('m', 'c') . pass_days_sql() . $waits_for), qr/transaction of pid $pid,/,
	'vacuuming waits for a snapshot, and names it');
$older->query_safe('COMMIT');
$older->quit;
is(sql('SELECT idem_maintain()'), 'vacuumed', 'until it is gone');
like( sql(q{BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'ours';}
		  . claim_sql('n', 'c') . pass_days_sql() . $waits_for),
	qr/prepared transaction 'ours'/, 'or a prepared transaction');
is(sql(q{COMMIT PREPARED 'ours'; SELECT idem_maintain()}), 'vacuumed', 'until it ends');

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
	INSERT INTO idem_ring DEFAULT VALUES;
	CREATE TRIGGER hang BEFORE UPDATE ON idem_ring EXECUTE FUNCTION hang();
	COMMIT});
my $workers = q{FROM pg_stat_activity WHERE backend_type = 'idem_inbox worker' AND datname = 'other'};
IdemTest::poll($node, "SELECT wait_event = 'PgSleep' $workers");
is_maintained('the worker of another database hangs');
is(sql("SELECT count(*) $workers"), '1', 'the stuck database holds one worker slot');
$neighbor->quit;

$node->stop;
done_testing();
