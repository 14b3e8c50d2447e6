# The manual's statement for outgoing messages settles exactly those that it names, and locks
# them in a publisher's order, in both editions.
#
# Subject: outbox
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest qw(no_worker);
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => ['search_path = inbox']);
my %install = (extension => 'CREATE EXTENSION idem_inbox', portable => IdemPortable::script());

foreach my $edition (sort keys %install)
{
	$node->safe_psql('postgres', "CREATE DATABASE $edition");
	$node->safe_psql($edition, "CREATE SCHEMA inbox; $install{$edition}");
	$node->safe_psql($edition, q{
		SELECT idem_unsent_fail(idem_enqueue_text('billing', 'q' || n, 'meant', NULL, n::text),
								format('no route to "q%s"', n), n % 2 = 0)
		FROM generate_series(1, 20) n;
		SELECT idem_unsent_fail(idem_enqueue_text('billing', 'q1', 'other cause'), 'too large');
		SELECT idem_unsent_fail(idem_enqueue_text('mail', 'q1', 'other sender'), 'no route to "q1"');
		SELECT idem_enqueue_text('billing', 'q1', 'untried', NULL, '1')});

	my ($publisher, $operator) = map { $node->background_psql($edition) } 1, 2;
	my $renew = q{
		SELECT idem_unsent_renew('billing', array_agg(id), array_agg(0))
		FROM (SELECT id FROM idem_outbox WHERE body = 'meant' ORDER BY id LIMIT %d) m;};

	$publisher->query_safe('BEGIN;' . sprintf($renew, 1));
	$operator->query_until(qr/started\n/, "\\echo started\n" . example('docs/operations/failures.md', 'settle-cause'));
	IdemTest::poll($node, 'SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)');
	$publisher->query_safe(sprintf($renew, 20) . 'COMMIT');

	is($operator->query_safe(''), 20, "$edition: it waits for the publisher, and deletes parked and retrying messages");
	is($node->safe_psql($edition, q{SELECT string_agg(encode(body, 'escape'), ', ' ORDER BY body) FROM idem_outbox}),
		'other cause, other sender, untried', "$edition: the others stay");
	$_->quit foreach $publisher, $operator;
}

$node->stop;
done_testing();
