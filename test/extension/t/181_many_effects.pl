# Settling an effect reads only that effect's message, however many others are unsent.
#
# Subject: outbox
# Depth: quick
# Tags: no-coverage

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $effects = 20;
my $backlog = 2000;
my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'log_statement = none' ]);
$node->safe_psql('postgres', 'CREATE DATABASE extension; CREATE DATABASE portable');
$node->safe_psql('extension', 'CREATE EXTENSION idem_inbox');
IdemPortable::install($node, 'portable');

# Every other one is unmarked, and so goes by its message's id.
my $unknown = qq{
	SELECT count(idem_begin('effect:' || coalesce(key, id::text), 'c', lease => '0'))
	FROM generate_series(1, $effects) n, LATERAL (SELECT CASE WHEN n % 2 = 0 THEN 'key ' || n END) k(key),
		 idem_enqueue('c', 'charge', '', CASE WHEN key IS NOT NULL THEN marked(key) END) id;
	CREATE TEMP TABLE unknown AS SELECT message_id FROM idem_inbox};
my $rows_read = q{
	SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE starts_with(relname, 'idem_outbox')};
my %outcome = (
	done => "SELECT $backlog + $effects - count(*) FROM idem_outbox",
	redo => q{SELECT count(*) FROM idem_outbox WHERE destination = 'charge' AND due_at > stored_at},
	complete => "SELECT $backlog + $effects - count(*) FROM idem_outbox");

sub settle
{
	return "SELECT count(idem_settle(message_id, 'c', 'attempt 1', '$_[0]')) FROM unknown";
}

foreach my $edition (qw(extension portable))
{
	my $session = $node->background_psql($edition);

	# The session keeps the plans that it makes while the outbox is empty.
	$session->query_safe(q{
		SET plan_cache_mode = force_generic_plan;
		SET client_min_messages = error;
		CREATE FUNCTION marked(key text) RETURNS jsonb LANGUAGE sql
		RETURN jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key));
		SELECT idem_register('c');
		VACUUM ANALYZE idem_outbox});
	$session->query_safe("BEGIN; $unknown; " . settle($_) . '; ROLLBACK') foreach sort keys %outcome;

	my $index_size = q{SELECT pg_relation_size('idem_outbox_effect')};
	my $empty = $node->safe_psql($edition, $index_size);
	$node->safe_psql($edition, qq{SELECT idem_enqueue('c', 'q', '', '{"a": 1}') FROM generate_series(1, $backlog / 2)});
	is($node->safe_psql($edition, $index_size), $empty, "$edition: an ordinary message gets no entry in the index");

	$node->safe_psql($edition, qq{
		SELECT idem_enqueue('c', 'q', '', marked('other ' || n)) FROM generate_series(1, $backlog / 2) n});
	$session->query_safe($unknown);
	foreach my $action (sort keys %outcome)
	{
		$session->query_safe('SELECT pg_stat_force_next_flush()');
		$session->query_safe('BEGIN; ' . settle($action));
		cmp_ok($session->query_safe($rows_read), '<=', 15 * $effects, "$edition: $action reads a few rows for each effect");
		is($session->query_safe("$outcome{$action}; ROLLBACK"), $effects, "$edition: $action finds each message");
	}
	$session->quit;
}

$node->stop;
done_testing();
