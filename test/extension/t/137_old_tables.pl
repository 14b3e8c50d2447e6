# Rows in the tables of older versions are found at once, drained into history,
# and kept for a full retention.  test/upgrade does this with the releases' code.
#
# Subject: legacy
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(claim_sql drain_sql dump_tables empty_sql pass_days_sql);
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $redeliver = claim_sql('kept', 'long') . claim_sql('sealed', 'c') . claim_sql('next', 'c') . q{
	BEGIN;
	SELECT idem_claim('forgotten', 'c'), idem_claim('begun', 'c'), idem_begin('abandoned', 'c');
	ROLLBACK;};
my $known = "duplicate\nduplicate\nduplicate\nclaimed|needs_reconciliation|(claimed,3)";

# Like pg_restore, this goes on after an error.
sub run
{
	my @statements = @_;

	return ($node->psql('postgres', join("\n", @statements), on_error_stop => 0))[1];
}

# What a dump of 1.1 leaves in mid-rotation.  A placeholder is completed at -infinity.
run('CREATE DATABASE older');
$node->safe_psql('older', q{
	CREATE EXTENSION idem_inbox;
	SELECT idem_register('c'), idem_register('long', retention => '10 years');
	INSERT INTO idem_ring (next_open, look_in_kept, current_age, retention) VALUES (true, true, '89 days', '90 days');
	INSERT INTO idem_manifest (stamp, kind, relation, retention) VALUES (1, 'state', 'idem_ring', '90 days');
	SELECT format($$
		INSERT INTO idem_%s (received_at, completed_at, consumer_id, message_id)
		SELECT now() - interval '89 days', %s, %s, '%s-' || i FROM generate_series(1, 20) i$$, t, at, c, m)
	FROM (VALUES ('kept', 'now()', 2, 'kept'), ('generation_1', 'now()', 1, 'sealed'),
				 ('generation_1', $$'-infinity'$$, 1, 'next'), ('generation_2', 'now()', 1, 'next')) v(t, at, c, m) \gexec
	INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, attempt, message_id)
	VALUES (now(), '-infinity', 1, NULL, 'forgotten'), (now(), NULL, 1, 1, 'begun'), (now(), 'infinity', 1, 2, 'abandoned')});
is($node->safe_psql('older', $redeliver), $known, 'the source knows them');

foreach my $option (qw(--data-only --disable-triggers))
{
	my $dump = dump_tables($node, 'older', $option);
	my $session = $node->background_psql('postgres');

	# Without triggers, the target's row of idem_ring stays.
	run(empty_sql(), q{SELECT idem_register('c'), idem_register('long', retention => '10 years');},
		claim_sql('own', 'c'), pass_days_sql(13));
	is($session->query_safe(q{SELECT idem_seen('next-1', 'c')}), 'f', "$option: a session is open");
	is(run(@{$dump}{ sort keys %$dump }, $redeliver), $known, 'the records are found at once');
	is($session->query_safe($redeliver), $known, 'by that session too') if $option eq '--data-only';
	$session->quit;
	is(run(drain_sql(), $redeliver, 'SELECT count(*) FROM idem_inbox; SELECT * FROM idem_check()'),
		"drained\n$known\n82", 'draining loses and doubles nothing');
	is(run(pass_days_sql(30, 30, 29), $redeliver), $known, "they are kept for the source's retention");
	is(run(pass_days_sql(6), 'SELECT consumer, count(*) FROM idem_inbox GROUP BY 1 ORDER BY 1'),
		"c|1\nlong|20", 'and then expire');
}

# Calls that change a record, while its table is being drained.
my $session = $node->background_psql('older');
is( $session->query_safe(q{
		BEGIN;
		SELECT idem_complete('begun', 'c'), idem_begin('abandoned', 'c'), idem_forget('next-1', 'c'),
			   idem_forget('kept-1', 'long'), idem_claim('forgotten', 'c')}),
	't|(claimed,3)|t|t|claimed', 'a transaction changes old rows');
is($node->safe_psql('older', 'SELECT idem_pack()'), 58, 'the others are packed meanwhile');
$session->query_safe('COMMIT');
$session->quit;
is( $node->safe_psql('older', drain_sql() . q{
		SELECT idem_claim(m, 'c') FROM unnest('{begun,abandoned,next-1,next-2,forgotten}'::text[]) m;
		SELECT idem_claim('kept-1', 'long'), count(*) FROM idem_check()}),
	"drained\nduplicate\nneeds_reconciliation\nclaimed\nduplicate\nduplicate\nclaimed|0", 'and its changes last');

$node->stop;
done_testing();
