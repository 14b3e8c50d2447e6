# Crashes at random moments, under load and while records are packed: a claiming
# backend is killed, the postmaster is killed, the server is stopped at once.
# After each, the inbox and the work agree for every message, and nothing is
# broken on disk.
#
# CRASH_ROUNDS=50 make check DEPTH=all for more of them, CRASH_SEED=17 for others.
#
# Subject: claim
# Depth: quick
# Tags: no-valgrind no-coverage crash

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(usleep);

my $rounds = $ENV{CRASH_ROUNDS} || 6;
my $seed = $ENV{CRASH_SEED} || 1;
srand $seed;
note "CRASH_SEED=$seed";

my $node = IdemTest::new_node('crash',
	conf => [ 'restart_after_crash = on', 'checkpoint_timeout = 30s',
		'log_statement = none' ]);

# The records are kept for ever, so expiry must spare all of them.
IdemTest::create_keep_turning($node);
$node->safe_psql('postgres', <<'SQL');
CREATE EXTENSION amcheck;
SELECT idem_register('ledger', retention => '1000 years');
CREATE TABLE effect (message_id text);
SELECT idem_maintain();
SQL

my %scripts = (
	claim => <<'SQL',
\set m random(1, 5000)
WITH claim AS MATERIALIZED (SELECT idem_claim('m-' || :round || '-' || :m, 'ledger') AS outcome)
INSERT INTO effect SELECT 'm-' || :round || '-' || :m FROM claim WHERE outcome = 'claimed';
SQL
	batch => <<'SQL',
\set m random(1, 4900)
BEGIN;
INSERT INTO effect SELECT message_id
FROM idem_claim_many(ARRAY(SELECT 'm-' || :round || '-' || i FROM generate_series(:m, :m + 20) i), 'ledger')
WHERE outcome = 'claimed';
COMMIT;
SQL
	two_phase => <<'SQL');
\set m random(1, 5000)
SELECT idem_begin('t-' || :round || '-' || :m, 'ledger');
BEGIN;
WITH complete AS MATERIALIZED
	 (SELECT idem_complete('t-' || :round || '-' || :m, 'ledger') AS changed)
INSERT INTO effect SELECT 't-' || :round || '-' || :m FROM complete WHERE changed;
COMMIT;
SQL
my @files;
foreach my $name (sort keys %scripts)
{
	push @files, '-f', $node->basedir . "/$name.pgbench";
	append_to_file($files[-1], $scripts{$name});
}

# Load with messages of this round's own.
sub start_load
{
	my ($round) = @_;
	my @runs;
	my $dsn = $node->connstr('postgres');

	foreach my $command (
		[ 'pgbench', '-n', '-c', '4', '-j', '2', '-T', '600',
			'-D', "round=$round", @files,
			"$dsn application_name=pgbench" ],
		[ 'psql', '-X', '-q', '-d', $dsn, '-c', 'CALL keep_turning(0.005)' ])
	{
		push @runs,
		  IPC::Run::start($command, '>&', $node->basedir . "/$command->[0].log");
	}
	return @runs;
}

my %ways = (
	'a backend is killed' => sub {
		my $pid = $node->safe_psql('postgres',
			"SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench' ORDER BY random() LIMIT 1");
		kill 'KILL', $pid;
	},
	'the postmaster is killed' => sub {
		$node->kill9;
		# its children hold the shared memory for a moment
		usleep(10_000)
		  while grep { (readlink "$_/cwd" // '') eq $node->data_dir } glob '/proc/[0-9]*';
		# it may be a zombie for long, which a new one takes for a rival
		unlink $node->data_dir . '/postmaster.pid',
		  $node->host . '/.s.PGSQL.' . $node->port . '.lock';
		$node->start;
	},
	'the server is stopped at once' => sub {
		$node->stop('immediate');
		$node->start;
	});

foreach my $round (1 .. $rounds)
{
	my $way = (sort keys %ways)[ int(rand(keys %ways)) ];
	my $before = $node->safe_psql('postgres', 'SELECT count(*) FROM effect');
	my @load = start_load($round);

	# at a random moment after something has happened
	ok($node->poll_query_until('postgres', "SELECT count(*) > $before FROM effect"),
		"round $round: there is new work");
	usleep(rand(500_000));
	$ways{$way}->();
	foreach my $run (@load)
	{
		$run->finish;
	}
	IdemTest::poll($node, 'SELECT true');

	is( $node->safe_psql('postgres', <<'SQL'), '', "round $round, $way: inbox and work agree");
SELECT message_id, worked, completed, records
FROM (SELECT message_id, count(*) AS worked FROM effect GROUP BY 1) e
FULL JOIN (SELECT message_id::text, count(*) AS records,
				  count(*) FILTER (WHERE state = 'completed') AS completed
		   FROM idem_inbox GROUP BY 1) i USING (message_id)
WHERE coalesce(worked, 0) <> coalesce(completed, 0) OR worked > 1 OR records > 1
LIMIT 10
SQL
}
is( $node->safe_psql('postgres',
		"SELECT DISTINCT idem_claim(message_id, 'ledger') FROM effect"),
	'duplicate', 'redelivered, everything is a duplicate');
cmp_ok($node->safe_psql('postgres', 'SELECT count(*) FROM effect'),
	'>', 100, 'there was work');
SKIP:
{
	skip 'the portable edition has no history', 1 if ($ENV{IDEM_EDITION} // '') eq 'portable';
	is($node->safe_psql('postgres', 'SELECT count(*) > 0 FROM idem_segments; SELECT * FROM idem_check()'),
		't', 'history is intact');
}
$node->command_ok(
	[
		'pg_amcheck', '--heapallindexed', '--parent-check',
		'-d', 'postgres', '-s', 'public'
	],
	'pg_amcheck finds nothing');

$node->stop;
done_testing();
