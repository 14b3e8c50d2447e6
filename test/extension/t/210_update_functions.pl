# The update from 1.12 replaces only functions.  It waits for no transaction, none waits
# for it, and a transaction that began on the old functions ends on the new ones.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'lock_timeout = 1s' ]);

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

sql(q{
	CREATE EXTENSION idem_inbox VERSION '1.12';
	SELECT idem_defer('failed', 'c', 'x', reason => 'down'), idem_enqueue_text('c', 'events', 'x');
	SELECT idem_age('1 hour');
	CREATE VIEW functions AS
	SELECT oid, proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc WHERE proname ~ 'idem_';
	CREATE TABLE old_functions AS TABLE functions});

# What each transaction does before the update and after it, and its last answer.
my %transactions = (
	claim => [ q{SELECT idem_claim('new', 'c')}, 'SELECT idem_complete()', 't' ],
	retry => [ q{SELECT idem_claim_retry('failed', 'c')}, 'SELECT idem_complete()', 't' ],
	sweeper => [ q{CREATE TEMP TABLE taken AS SELECT id FROM idem_unsent_take('c')}, 'SELECT idem_sent(ARRAY(TABLE taken))', 1 ],
	maintenance => [ 'SELECT idem_maintain(); ANALYZE idem_letter', 'SELECT count(*) FROM idem_backlog', 1 ],
	monitor => [ 'SELECT FROM idem_attention, idem_causes, idem_health()', 'SELECT count(*) > 0 FROM idem_health()', 't' ]);
my @names = sort keys %transactions;
my %sessions = map { $_ => $node->background_psql('postgres') } @names, 'update';

$sessions{$_}->query_safe("BEGIN; $transactions{$_}[0]") foreach @names;
is( $sessions{update}->query_safe(q{
		BEGIN;
		ALTER EXTENSION idem_inbox UPDATE TO '1.13';
		SELECT relname, mode FROM pg_locks JOIN pg_class ON oid = relation
		WHERE pid = pg_backend_pid() AND relname ~ 'idem_' AND mode <> 'AccessShareLock'}),
	'', 'the update runs beside open transactions, with no stronger lock than a query takes');
is(sql(q{SELECT idem_defer('meanwhile', 'c', 'x'), idem_claim('too', 'c')}), 'stored|claimed', 'new calls do not wait for it');
$sessions{update}->query_safe('COMMIT');

is($sessions{$_}->query_safe("$transactions{$_}[1]; COMMIT"), $transactions{$_}[2], "the $_ commits afterwards") foreach @names;
is(sql(q{SELECT idem_claim('new', 'c'), idem_claim_retry('failed', 'c'), count(*) FROM idem_outbox}),
	'duplicate|duplicate|0', 'and nothing is repeated');
is(sql('TABLE old_functions EXCEPT TABLE functions'), '', 'every function keeps its name, arguments and result');

$_->quit foreach values %sessions;
$node->stop;
done_testing();
