# The held letters, unsent messages and unfinished effects of the release in $RELEASE_DIR arrive whole
# in each edition, in place and by dump, and go on as they would have there.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(as check_each_path release_before release_node);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = release_node();

my $contents = q{
	SELECT jsonb_strip_nulls(to_jsonb(l) - 'cause') FROM idem_letter l
	UNION ALL SELECT jsonb_strip_nulls(to_jsonb(o)) FROM idem_outbox o
	UNION ALL SELECT to_jsonb(w) FROM idem_wakeup w};
my $retry = q{SELECT message_id, idem_claim_retry(message_id, 'c') FROM idem_retry_take('c');};
my $publish = q{
	SELECT encode(body, 'escape'), headers -> '$idem_send', idem_sent(ARRAY[id])
	FROM idem_unsent_take('c', 1, '0');};

sub check
{
	my ($database) = @_;
	my $app = sub { return as($node, 'app', $database, "@_") };

	is($app->(q{SELECT idem_claim_in_order('a4', 'c', 'a')}), 'out_of_order', "$database: a line holds its key");
	is($app->(($retry) x 2), 'b2|claimed', "$database: only the line that was free moves");
	is(as($node, 'operator', $database, q{SELECT idem_replay('c', ARRAY['a1'])}), 1, "$database: after a replay");
	is($app->(($retry) x 4), 'a1|claimed a2|claimed a3|claimed', "$database: the other follows in order");

	my $charge = $node->safe_psql($database, q{SELECT id FROM idem_outbox WHERE destination = 'charge'});
	is($app->(($publish) x 2), 'event|{"key": "k"}|1', "$database: the effect's lease holds back the receipt");
	$node->safe_psql($database, q{SELECT idem_age('2 days')});
	is($app->("SELECT outcome FROM idem_begin('$charge', 'c')"),
		'needs_reconciliation', "$database: the effect is not repeated blindly");
	is(as($node, 'operator', $database, "SELECT idem_settle('$charge', 'c', 'attempt 1', 'complete')"),
		't', "$database: an operator settles it");
	my $perform = $publish =~ s/idem_unsent_take.*/idem_unsent_ready('order', 'c');/r;
	is($app->('SET idem.effects = on;', ($perform) x 3), 'charge|{"idempotency_key": "order/1"}|1 receipt||1', "$database: its claim drains in order");
	return;
}

# From 3.0 on, no sweeper gets an effect, so it is the handler's own process that has died.
my $fill = slurp_file("$FindBin::RealBin/keys.sql");
$fill =~ s/FROM \Kidem_unsent_take\('c', 1, '0'\)/idem_outbox WHERE destination = 'charge'/ unless release_before('3.0');
check_each_path($node, $fill, $contents, \&check);

$node->stop;
done_testing();
