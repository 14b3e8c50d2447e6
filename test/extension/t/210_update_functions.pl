# The update from the last release waits for no consumer, none waits for it, and a transaction that
# began on the old functions ends on the new ones.
#
# Subject: update
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'lock_timeout = 1s' ]);
my ($release) = slurp_file("$FindBin::RealBin/../../../Makefile") =~ /^last_release = (\S+)/m;
my $update = 'ALTER EXTENSION idem_inbox UPDATE';

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

sub install
{
	sql("DROP EXTENSION IF EXISTS idem_inbox; CREATE EXTENSION idem_inbox VERSION '$release'");
	return;
}

# What each transaction does before the update and after it, and its last answer.
my %consumers = (
	claim => [ q{SELECT idem_claim('new', 'c')}, 'SELECT idem_complete()', 't' ],
	delivery => [ q{SELECT idem_deliver('delivered', 'c', 'x')}, 'SELECT idem_done()', 't' ],
	retry => [ q{SELECT idem_claim_retry('failed', 'c')}, 'SELECT idem_complete()', 't' ],
	sender => [ q{SELECT idem_enqueue_text('s', 'events', 'x')}, q{SELECT idem_enqueue_text('s', 'events', 'y') IS NULL}, 'f' ],
	relay => [ q{CREATE TEMP TABLE taken AS SELECT id FROM idem_unsent_lease('r')}, 'SELECT idem_sent(ARRAY(TABLE taken))', 1 ],
	sweeper => [ q{CREATE TEMP TABLE taken AS SELECT id FROM idem_unsent_take('c')}, 'SELECT idem_sent(ARRAY(TABLE taken))', 1 ],
	vacuum => [ 'ANALYZE idem_letter', 'SELECT count(*) > 0 FROM idem_backlog', 't' ]);
my @names = sort keys %consumers;

install();
sql(q{
	SELECT idem_defer('failed', 'c', 'x', reason => 'down'), idem_register('s'),
		   idem_enqueue_text('c', 'events', 'x'), idem_enqueue_text('r', 'events', 'x');
	SELECT idem_age('1 hour');
	CREATE VIEW functions AS
	SELECT oid, proname, pg_get_function_identity_arguments(oid), pg_get_function_result(oid) FROM pg_proc WHERE proname ~ '^idem_';
	CREATE TABLE old_functions AS TABLE functions});
my %sessions = map { $_ => $node->background_psql('postgres') } @names, 'update';

$sessions{$_}->query_safe("BEGIN; $consumers{$_}[0]") foreach @names;
is( $sessions{update}->query_safe(qq{
		BEGIN;
		$update;
		SELECT string_agg(DISTINCT relname, ' ' ORDER BY relname) FROM pg_locks JOIN pg_class ON oid = relation
		WHERE pid = pg_backend_pid() AND relname ~ 'idem_'
		  AND mode NOT IN ('AccessShareLock', 'RowExclusiveLock', 'ShareUpdateExclusiveLock')}),
	'idem_attention', 'the update runs beside open transactions');
is( sql(q{
		SELECT idem_defer('meanwhile', 'c', 'x'), idem_deliver('also', 'new consumer', 'x'), idem_done(),
			   idem_claim('too', 'c'), idem_complete('too', 'c'),
			   idem_enqueue_text('s', 'events', 'z') IS NULL, (SELECT count(*) FROM idem_unsent_lease('r'))}),
	'stored|claimed|t|claimed|t|f|0', 'new calls do not wait for it');
$sessions{update}->query_safe('COMMIT');

is($sessions{$_}->query_safe("$consumers{$_}[1]; COMMIT"), $consumers{$_}[2], "the $_ commits afterwards") foreach @names;
is(sql(q{SELECT idem_claim('new', 'c'), idem_claim_retry('failed', 'c'), count(*) FROM idem_outbox}),
	'duplicate|duplicate|3', 'and nothing is repeated');
is(sql('TABLE old_functions EXCEPT TABLE functions'), '', 'every public function keeps its name, arguments and result');
$_->quit foreach values %sessions;

# While the update waits for a report, it holds nothing, so that report and a claim go on.
foreach my $order ([ 'SELECT FROM idem_attention', 'ANALYZE idem_manifest' ], [ 'ANALYZE idem_manifest', 'SELECT FROM idem_attention' ])
{
	my ($first, $second) = @$order;

	install();
	my ($report, $updater) = map { $node->background_psql('postgres') } 1, 2;
	$report->query_safe("BEGIN; $first");
	$updater->query_until(qr/started/, "SET lock_timeout = 0;\n\\echo started\n$update;\n");
	IdemTest::poll($node, q{
		SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND waitstart < clock_timestamp() - interval '200 ms')});
	is(sql(q{SELECT idem_claim('m', 'c'), idem_complete()}), 'claimed|t', "after $first, a new consumer's claim goes on");
	$report->query_safe("$second; COMMIT");
	isnt($updater->query_safe(q{SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox'}),
		$release, 'and the update follows the report');
	$_->quit foreach $report, $updater;
}

$node->stop;
done_testing();
