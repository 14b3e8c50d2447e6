# A hot standby's answers follow packing, merging and expiry on the primary;
# once promoted, it goes on with them.
#
# Subject: history
# Depth: quick
# Tags: clock

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(pass_days_sql);
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# Whoever is in the way of replay on the standby stops it, and this test, for
# good; and no other transactions than the test's make a step wait.
my $primary = IdemTest::new_node(
	'primary',
	init => { allows_streaming => 1 },
	conf => [ 'autovacuum = off', 'max_standby_streaming_delay = -1', 'wal_receiver_status_interval = 1' ]);
$primary->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'base', has_streaming => 1);
$standby->start;

sub fill
{
	my ($batch) = @_;

	$primary->safe_psql(
		'postgres', qq{
		SELECT idem_claim('$batch plain', 'inventory.reserve');
		SELECT idem_begin('$batch half', 'inventory.reserve');
		SELECT idem_begin('$batch done', 'inventory.reserve');
		SELECT idem_complete('$batch done', 'inventory.reserve', '"$batch"')});
	return;
}

# What a session on the standby, which is there all the time, is told.
my $session = $standby->background_psql('postgres');

sub standby_says
{
	my ($when, %expected) = @_;

	$primary->wait_for_catchup($standby);
	foreach my $batch (sort keys %expected)
	{
		is( $session->query_safe(qq{
			SELECT idem_seen('$batch plain', 'inventory.reserve'),
				   (SELECT state
					FROM idem_status('$batch half', 'inventory.reserve')),
				   idem_result('$batch done', 'inventory.reserve')}),
			$expected{$batch}, "$when: $batch");
	}
	my $views = q{
		SELECT * FROM idem_inbox ORDER BY message_id;
		SELECT relation, role, next_step FROM idem_generation ORDER BY role;
		SELECT * FROM idem_segments ORDER BY 1;
		SELECT message_id, reason, resolve FROM idem_attention ORDER BY 1;
		SELECT * FROM idem_check()};
	is($session->query_safe($views), $primary->safe_psql('postgres', $views), "$when: the views");
	return;
}

fill('first');
standby_says('at the beginning', first => 't|needs_reconciliation|"first"');

foreach my $call (
	q{idem_extend('first half', 'inventory.reserve', '1 hour')},
	q{idem_takeover('first half', 'inventory.reserve')},
	q{idem_abandon('first half', 'inventory.reserve')},
	q{idem_settle('first half', 'inventory.reserve', 'attempt 1', 'complete')},
	q{idem_maintain()})
{
	my ($rc, $stdout, $stderr) = $standby->psql('postgres', "SELECT $call",
		extra_params => [ '-v', 'VERBOSITY=sqlstate' ]);
	like($stderr, qr/ERROR:\s+25006$/, "$call is refused");
}

my %known = (first => 't|needs_reconciliation|"first"');
$primary->safe_psql('postgres', pass_days_sql(10));
standby_says('packed', %known);
foreach my $batch (qw(second third fourth))
{
	fill($batch);
	$primary->safe_psql('postgres', pass_days_sql());
	$known{$batch} = qq{t|needs_reconciliation|"$batch"};
}
is($primary->safe_psql('postgres', 'SELECT count(group_id) FROM idem_segments'), 4, 'the segments are merged');
standby_says('merged', %known);
$primary->safe_psql('postgres', q{SELECT idem_forget('fourth plain', 'inventory.reserve')});
$known{fourth} =~ s/t/f/;
standby_says('forgotten', %known);

# A report keeps its snapshot and its locks, and holds up neither expiry nor replay.
$standby->append_conf('postgresql.conf', 'hot_standby_feedback = on');
$standby->reload;
my $report = $standby->background_psql('postgres');
my $records = $report->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idem_inbox');
IdemTest::poll($primary, 'SELECT backend_xmin IS NOT NULL FROM pg_stat_replication');
$primary->safe_psql('postgres', pass_days_sql(5));
$known{first} = 'f|needs_reconciliation|';
standby_says('expired', %known);
is($report->query_safe('SELECT count(*) FROM idem_inbox'), $records, 'an older snapshot keeps its records');
$report->quit;

my $claimer = $primary->background_psql('postgres');
$claimer->query_safe(q{
	BEGIN;
	SELECT idem_claim('lost', 'inventory.reserve');
	SELECT idem_pack()});
$primary->wait_for_catchup($standby);
$primary->stop('immediate');
$claimer->{run}->finish;
$standby->promote;

# The session was there before.
is( $session->query_safe(q{
	SELECT idem_claim(b || ' plain', 'inventory.reserve'),
		   (idem_begin(b || ' half', 'inventory.reserve')).outcome,
		   (idem_begin(b || ' done', 'inventory.reserve')).outcome
	FROM unnest('{second,third}'::text[]) b}),
	join("\n", ('duplicate|needs_reconciliation|duplicate') x 2),
	'after promotion: what was claimed is known');
is( $session->query_safe(q{
	SELECT idem_claim('lost', 'inventory.reserve'),
		   idem_claim('fourth plain', 'inventory.reserve'),
		   (idem_begin('first half', 'inventory.reserve')).outcome}),
	'claimed|claimed|needs_reconciliation',
	'after promotion: what was not committed can be claimed');
$standby->safe_psql('postgres', pass_days_sql(10));
is( $session->query_safe(q{
	SELECT (idem_begin(b || ' half', 'inventory.reserve')).outcome
	FROM unnest('{first,second,third}'::text[]) b}),
	join("\n", ('needs_reconciliation') x 3), 'the unfinished ones survive');
is( $session->query_safe(q{
	SELECT idem_claim('second plain', 'inventory.reserve'),
		   idem_claim('third plain', 'inventory.reserve'),
		   idem_claim('lost', 'inventory.reserve'),
		   idem_claim('fourth plain', 'inventory.reserve')}),
	'claimed|claimed|duplicate|duplicate',
	'expiry goes on on the new primary');
$session->quit;

$standby->stop;
done_testing();
