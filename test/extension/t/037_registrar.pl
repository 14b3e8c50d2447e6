# A consumer is registered apart from its first claim, by a worker, wherever
# that can be had; else in the claim's transaction.
#
# Subject: worker consumer
# Depth: quick
# Tags: internals processes

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('registrar',
	preload => 1,
	conf => [ 'idem_inbox.worker = off', 'max_worker_processes = 6' ]);

sub sql
{
	my ($query, $database) = @_;
	return $node->safe_psql($database // 'postgres', $query);
}

# Whether a consumer stays whose first claim is rolled back, and its owner.
sub registered
{
	my ($consumer, $database) = @_;
	return sql("SELECT owner FROM idem_consumer WHERE name = '$consumer'", $database);
}

# Claim in a transaction that is rolled back, after some other statements.
sub fail_after
{
	my ($before, $consumer, $database) = @_;
	return sql("BEGIN; $before; SELECT idem_claim('m-1', '$consumer'); ROLLBACK", $database);
}

my $self = sql('SELECT current_user');

#
# A handler that always fails: who, how often, and in the log once
#
my $offset = -s $node->logfile;
fail_after('SELECT', 'failing') foreach 1 .. 3;
is(registered('failing'), $self, 'a failing first handler leaves its name');
is( sql("SELECT claimed, rolled_back, since <= now() FROM idem_stats WHERE consumer = 'failing'"),
	'0|3|t', 'and its counters');
is(sql("SELECT message_id, times FROM idem_failing WHERE consumer = 'failing'"),
	'm-1|3', 'and its message');
my @told = slurp_file($node->logfile, $offset) =~
  /LOG:  consumer "failing" is new\n.*DETAIL:  .* for role "\Q$self\E"/g;
is(scalar @told, 1, 'a new name is in the log once');

#
# Many first claims at once, of more sessions than there are workers
#
sql('CREATE TABLE outcome (outcome idem_outcome)');
$node->pgbench(
	'-n -c 12 -j 2 -t 20 -D n=0', 0,
	[qr{number of transactions actually processed: 240/240}],
	[qr/^$/],
	'first claims at once',
	{ '037_first' => <<'SQL' });
\set n :n + 1
BEGIN;
INSERT INTO outcome SELECT idem_claim('m-' || :client_id, 'new-' || :n, max_wait => '0');
SELECT pg_sleep(0.01);
COMMIT;
SQL
is(sql('SELECT outcome, count(*) FROM outcome GROUP BY 1'),
	'claimed|240', 'none of them waits for another handler');
is(sql("SELECT count(*) FROM idem_consumer WHERE name LIKE 'new-%'"),
	'20', 'they agree on one consumer');

#
# Whose it is: the role that the function acts for
#
sql(<<'SQL');
CREATE ROLE app;
CREATE ROLE caller;
CREATE FUNCTION handle(consumer text) RETURNS idem_outcome SECURITY DEFINER
	RETURN idem_claim('m-1', consumer);
GRANT EXECUTE ON FUNCTION idem_claim TO app;
ALTER FUNCTION handle OWNER TO app;
SQL
sql("BEGIN; SET LOCAL ROLE caller; SELECT handle('definer'); ROLLBACK");
is(registered('definer'), 'app', 'SECURITY DEFINER registers for the owner');
fail_after('SET LOCAL ROLE app', 'set.role');
is(registered('set.role'), 'app', 'SET ROLE for that role');

#
# Databases that would not let everybody in, or write
#
sql('CREATE DATABASE closed');
sql('CREATE EXTENSION idem_inbox', 'closed');
my $inside = $node->background_psql('closed');
$inside->query_safe('SELECT 1');
sql(<<'SQL');
ALTER DATABASE closed SET default_transaction_read_only = on;
ALTER DATABASE closed CONNECTION LIMIT 0;
ALTER DATABASE closed ALLOW_CONNECTIONS false;
SQL
$inside->query_safe("BEGIN READ WRITE; SELECT idem_claim('m-1', 'closed'); ROLLBACK");
is($inside->query_safe('SELECT owner FROM idem_consumer'),
	$self, 'a database that is closed and read-only by default');
$inside->quit;

#
# What the worker cannot see or would have to wait for: the claim's own
# transaction registers the consumer.
#
sub is_left_to_claim
{
	my ($before, $consumer, $what) = @_;

	like(fail_after($before, $consumer), qr/^claimed$/m, "$what: claimed");
	is(registered($consumer), '', "$what: in the claim's transaction");
	return;
}
is_left_to_claim('CREATE ROLE young SUPERUSER; SET LOCAL ROLE young',
	'young.role', 'a role that is not committed');
is_left_to_claim('DROP EXTENSION idem_inbox CASCADE; CREATE EXTENSION idem_inbox',
	'young.extension', 'an extension that is not committed');
is_left_to_claim('LOCK TABLE idem_consumer', 'table', 'a lock on the table');
is_left_to_claim('ALTER SEQUENCE idem_consumer_consumer_id_seq CACHE 1',
	'sequence', 'a lock on the numbers');
is_left_to_claim('LOCK TABLE pg_class', 'catalog', 'a lock on a catalog');

#
# A worker that hangs: the claim can be cancelled and ended, and the database
# dropped.
#
sql('CREATE DATABASE hanging');
sql(<<'SQL', 'hanging');
CREATE EXTENSION idem_inbox;
CREATE FUNCTION hang(name text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('application_name') LIKE 'idem_inbox registrar%' THEN
		PERFORM pg_sleep(600);
	END IF;
	RETURN name;
END $$;
CREATE INDEX ON idem_consumer (hang(name));
SQL
like(fail_after('SELECT', 'patient', 'hanging'), qr/^claimed$/m,
	'a worker that hangs is given up');
is(registered('patient', 'hanging'), '', 'and the claim registers the consumer');
my ($status, $out, $err) = $node->psql('hanging', <<'SQL', on_error_stop => 0);
SET statement_timeout = '100ms';
SELECT idem_claim('m-1', 'impatient');
RESET statement_timeout;
SELECT 'alive';
SQL
like($err, qr/canceling statement due to statement timeout/, 'the claim can be cancelled');
like($out, qr/alive/, 'and its session lives');

my $claim = $node->background_psql('hanging', on_error_stop => 0);
# A claim waits for only a second, which the poll could miss.
$claim->query_until(qr/started/, <<'SQL');
\echo started
SELECT format('SELECT idem_claim(%L, %L)', 'm-1', 'dropped.' || i) FROM generate_series(1, 1000) i \gexec
SQL
IdemTest::poll($node, "
	SELECT count(*) > 0 FROM pg_stat_activity
	WHERE datname = 'hanging' AND lower(wait_event) = 'bgworkershutdown'");
sql('DROP DATABASE hanging WITH (FORCE)');
is(sql("SELECT count(*) FROM pg_stat_activity WHERE datname = 'hanging'"),
	'0', 'the database can be dropped');
eval { $claim->quit };

#
# No worker at all
#
$node->append_conf('postgresql.conf', 'max_worker_processes = 0');
$node->restart;
$offset = -s $node->logfile;
my $holder = $node->background_psql('postgres');
$holder->query_safe("BEGIN; SELECT idem_claim('m-1', 'slow')");
is(sql("SELECT idem_claim('m-2', 'slow', max_wait => '0')"),
	'busy', 'without a worker others wait for the first claim');
$holder->query_safe('ROLLBACK');
is(registered('slow'), '', 'and its rollback leaves nothing');
is(sql("SELECT idem_claim('m-2', 'slow', max_wait => '0')"),
	'claimed', 'after that it goes on');
$holder->quit;
like(slurp_file($node->logfile, $offset),
	qr/LOG:  no background worker slot to register consumer "slow".*HINT:  [^\n]*max_worker_processes/s,
	'the log says why');

#
# Not preloaded
#
$node->append_conf('postgresql.conf', 'max_worker_processes = 8');
$node->append_conf('postgresql.conf', "shared_preload_libraries = ''");
$node->restart;
fail_after('SELECT', 'not.preloaded');
is(registered('not.preloaded'), $self, 'it takes no preloading');

$node->stop;
done_testing();
