# The updates since 1.12 wait for no consumer, none waits for them, and a transaction that
# began on the old functions ends on the new ones.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'lock_timeout = 1s' ]);

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

sub install
{
	my ($version) = @_;

	sql("DROP EXTENSION IF EXISTS idem_inbox; CREATE EXTENSION idem_inbox VERSION '$version'");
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
	maintenance => [ 'SELECT idem_maintain(); ANALYZE idem_letter', 'SELECT count(*) > 0 FROM idem_backlog', 't' ]);
my $monitor = [ 'SELECT FROM idem_attention, idem_causes, idem_health()', 'SELECT count(*) > 0 FROM idem_health()', 't' ];

sql(q{
	CREATE VIEW functions AS
	SELECT oid, proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc WHERE proname ~ 'idem_'});

# The versions, the relations that the update locks against others, and the open transactions.
foreach my $update ([ '1.12', '1.13', '', { %consumers, monitor => $monitor } ],
	[ '1.13', '1.14', 'idem_attention idem_generation idem_manifest', \%consumers ],
	[ '1.14', '1.15', 'idem_attention', \%consumers ],
	[ '1.15', '1.16', '', { %consumers, monitor => $monitor } ])
{
	my ($from, $to, $locked, $transactions) = @$update;
	my @names = sort keys %$transactions;

	install($from);
	sql(q{
		SELECT idem_defer('failed', 'c', 'x', reason => 'down'), idem_register('s'),
			   idem_enqueue_text('c', 'events', 'x'), idem_enqueue_text('r', 'events', 'x');
		SELECT idem_age('1 hour');
		CREATE TABLE old_functions AS TABLE functions});
	my %sessions = map { $_ => $node->background_psql('postgres') } @names, 'update';

	$sessions{$_}->query_safe("BEGIN; $transactions->{$_}[0]") foreach @names;
	is( $sessions{update}->query_safe(qq{
			BEGIN;
			ALTER EXTENSION idem_inbox UPDATE TO '$to';
			SELECT string_agg(DISTINCT relname, ' ') FROM pg_locks JOIN pg_class ON oid = relation
			WHERE pid = pg_backend_pid() AND relname ~ 'idem_' AND mode NOT IN ('AccessShareLock', 'RowExclusiveLock')}),
		$locked, "the update to $to runs beside open transactions");
	is( sql(q{
			SELECT idem_defer('meanwhile', 'c', 'x'), idem_deliver('also', 'new consumer', 'x'), idem_done(), idem_claim('too', 'c'),
				   idem_enqueue_text('s', 'events', 'z') IS NULL, (SELECT count(*) FROM idem_unsent_lease('r'))}),
		'stored|claimed|t|claimed|f|0', 'new calls do not wait for it');
	$sessions{update}->query_safe('COMMIT');

	is($sessions{$_}->query_safe("$transactions->{$_}[1]; COMMIT"), $transactions->{$_}[2], "the $_ commits afterwards")
	  foreach @names;
	is(sql(q{SELECT idem_claim('new', 'c'), idem_claim_retry('failed', 'c'), count(*) FROM idem_outbox}),
		'duplicate|duplicate|3', 'and nothing is repeated');
	is(sql('TABLE old_functions EXCEPT TABLE functions; DROP TABLE old_functions'),
		'', 'every function keeps its name, arguments and result');
	$_->quit foreach values %sessions;
}

# While the update to 1.14 waits for a report, it holds nothing, so the report and a migration go on.
# Since PostgreSQL 18, the GRANT in idem_setup() locks its view, so it queues behind the update like any new reader.
my $migration = $node->pg_version >= 18 ? q{(SELECT '' FROM idem_register('c'))} : q{idem_setup('{c}', guards => false)};
foreach my $order ([ 'SELECT FROM idem_generation', 'idem_attention' ], [ 'SELECT FROM idem_attention', 'idem_generation' ],
	[ 'ANALYZE idem_manifest', 'idem_generation' ])
{
	my ($first, $second) = @$order;

	install('1.13');
	my ($report, $update) = map { $node->background_psql('postgres') } 1, 2;
	$report->query_safe("BEGIN; $first");
	$update->query_until(qr/started/, "SET lock_timeout = 0;\n\\echo started\nALTER EXTENSION idem_inbox UPDATE TO '1.14';\n");
	IdemTest::poll($node, q{
		SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND waitstart < clock_timestamp() - interval '200 ms')});
	is(sql("SELECT $migration, idem_claim('m', 'c')"), '|claimed', "after $first, a migration and a claim go on");
	$report->query_safe("SELECT FROM $second; COMMIT");
	is($update->query_safe(q{SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox'}),
		'1.14', 'and the update follows the report');
	$_->quit foreach $report, $update;
}

$node->stop;
done_testing();
