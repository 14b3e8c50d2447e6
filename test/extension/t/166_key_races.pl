# Concurrent transactions on one key lose no wake-up and keep the order, in both editions.
#
# Subject: letter
# Depth: all

use strict;
use warnings;

use File::Basename qw(dirname);
use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $tester = dirname((run_command([ 'pg_config', '--pgxs' ]))[0]) . '/../test/isolation/isolationtester';
plan skip_all => 'isolationtester is not installed' unless -x $tester;

my $node = IdemTest::new_node('main', conf => [ 'autovacuum = off', 'log_statement = none' ]);
$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');

my $helpers = q{
	CREATE TABLE effect (n serial, id int);
	CREATE FUNCTION store(id int, key text DEFAULT 'k') RETURNS bool LANGUAGE sql
	RETURN idem_receive(id, 'c', 'x') AND idem_set_key(id, 'c', key);

	-- Processes the letters, and lists what each take has returned.
	CREATE FUNCTION drain() RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		taken int[];
		takes text := 'drained';
	BEGIN
		LOOP
			taken := ARRAY(SELECT message_id::int FROM idem_retry_take('c', 100));
			EXIT WHEN taken = '{}' AND NOT EXISTS (SELECT FROM idem_wakeup);
			INSERT INTO effect (id) SELECT id FROM unnest(taken) id WHERE idem_claim_retry(id, 'c') = 'claimed';
			takes := concat_ws(' ', takes, array_to_string(taken, '+'));
		END LOOP;
		RETURN takes;
	END $$;
	SELECT idem_set_schedule('c', '1 microsecond', '1 microsecond')};

my $take = q{SELECT FROM idem_retry_take('c', 10, '0')};
my $process = q{SELECT idem_claim_retry(1, 'c')};
my $dismiss = q{SELECT idem_settle(1, 'c', 'letter', 'dismiss')};
my $restore = q{SELECT idem_settle(1, 'c', 'letter', 'restore'), idem_replay('c', ARRAY[1])};
my $leased = q{SELECT store(1); SELECT idem_retry_take('c', 1, '1 day')};

# Runs two transactions and a take in all 90 interleavings, and then drains the line.  The
# two are repeated first, as their callers would after a serialization failure.
sub interleave
{
	my ($database, $level, %race) = @_;
	my @calls = (@{ $race{calls} }, $take);
	my $repeat = $level eq 'READ COMMITTED' ? '' : join ';', @{ $race{calls} };
	my $spec = "setup { SELECT idem_reset(); $race{setup} }\nteardown { $repeat; SELECT drain() }\n";
	my $output;

	$spec .= "session s$_\nstep call$_ { BEGIN ISOLATION LEVEL $level; $calls[$_] }\nstep commit$_ { COMMIT }\n"
	  foreach keys @calls;

	# A step that waited would never end, because its session's COMMIT may come next.
	local $ENV{PGOPTIONS} = '-c lock_timeout=1ms';
	IPC::Run::run([ $tester, $node->connstr($database) ], '<', \$spec, '>&', \$output) or diag $output;
	is(scalar(grep { /^$race{drained}$/ } $output =~ /^drained *(.*?) *$/mg), 90, "$database, $level: $race{name}");
	is(join("\n", grep { !/could not serialize/ } $output =~ /(ERROR.*)/g), '', 'and nobody waits');
	return;
}

# Each key has two owners, as when an old one lingers after a rebalance.  Both deliver all of its
# messages in order and run the retry loop.  One try in five fails.
my $consumer = q{
	\set n :n + 1
	\set key :client_id % 3
	\set id :n * 3 + :key
	BEGIN;
	SELECT outcome = 'claimed' AS claimed, outcome <> 'duplicate' AS is_open
	FROM idem_claim_in_order(:id, 'c', :key::text) outcome \gset
	\if :claimed AND random(1, 5) > 1
		INSERT INTO effect (id) VALUES (:id);
		COMMIT;
	\else
		ROLLBACK;
		SELECT store(:id, :key::text) WHERE ':is_open';
	\endif
	SELECT coalesce(min(message_id::int), 0) AS id FROM idem_retry_take('c', 1, '1 day') \gset
	\if :id > 0 AND random(1, 5) > 1
		INSERT INTO effect (id) SELECT :id WHERE idem_claim_retry(:id, 'c') = 'claimed';
	\elif :id > 0
		SELECT idem_fail(:id, 'c', 'down', NULL);
	\endif
};

foreach my $database (qw(postgres portable))
{
	$node->safe_psql($database, $helpers);
	interleave($database, $_, name => 'a letter joins one that is being processed',
		setup => $leased, calls => [ $process, 'SELECT store(2), store(3)' ], drained => '2 3')
	  foreach 'READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE';
	interleave($database, 'READ COMMITTED', name => 'a letter joins one that is being erased',
		setup => $leased, calls => [ q{CALL idem_erase('c', ARRAY[1])}, 'SELECT store(2)' ], drained => '2');
	interleave($database, 'READ COMMITTED', name => 'a letter joins one that is being dismissed',
		setup => $leased, calls => [ $dismiss, 'SELECT store(2)' ], drained => '2');
	interleave($database, 'READ COMMITTED', name => 'two letters start a line',
		setup => '', calls => [ 'SELECT store(1)', 'SELECT store(2)' ], drained => '(1 2|2 1)');
	interleave($database, 'READ COMMITTED', name => 'a letter returns while the next is woken',
		setup => "SELECT store(1), store(2); $dismiss", calls => [ $restore, 'SELECT store(3)' ], drained => '1 2 3');

	$node->safe_psql($database, 'SELECT idem_reset(); TRUNCATE effect');
	$node->pgbench('--no-vacuum --client=6 --jobs=2 --transactions=150 --define=n=0',
		0, [qr{processed: 900/900}], [qr{^(?!.*ERROR)}s], "$database: two owners for each key",
		{ "${database}_consumer" => $consumer }, $database);
	IdemTest::letters_are_legal($node, $database);
	$node->safe_psql($database, 'SELECT drain()');
	is( $node->safe_psql($database, q{SELECT string_agg((id / 3)::text, ' ' ORDER BY n) FROM effect GROUP BY id % 3}),
		join("\n", (join ' ', 1 .. 150) x 3), "$database: every key's messages take effect once, in order");
}

$node->stop;
done_testing();
