# The received, leased and corrected letters of the release in $RELEASE_DIR arrive whole in each
# edition, in place and by dump, and go on as they would have there.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(as check_each_path release_node);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = release_node();

# An update may compute the causes again, and add columns.
my $contents = q{SELECT jsonb_strip_nulls(to_jsonb(l) - 'cause') FROM idem_letter l};
my $take = q{
	SELECT message_id, encode(body, 'escape'), headers, failures, was_reported
	FROM idem_retry_take('c') ORDER BY 1};

# Calls a claim function for each id, and prints the distinct outcomes.
sub claim_sql
{
	my ($function, $ids) = @_;

	return "SELECT DISTINCT $function(id, 'c') FROM unnest('{$ids}'::text[]) id;";
}

sub check
{
	my ($database) = @_;
	my $app = sub { return as($node, 'app', $database, "@_") };

	is( $app->('BEGIN;', claim_sql('idem_claim', 'received,delayed,leased,unreported'),
			claim_sql('idem_claim', 'corrected,new headers,stale,dismissed'), 'ROLLBACK'),
		'claimed duplicate', "$database: a copy may replace a received letter, but no correction");
	is($app->(claim_sql('idem_claim', 'killer')), 'duplicate', "$database: no copy runs the letter that the release has parked")
	  if $database !~ /_released$/;

	is( $app->($take),
		'corrected|new|{"v": 1}|1|t new headers|old|{"v": 2}|1|t '
		  . 'received|\000\377|{"trace": "a"}|0|t unreported|unreported||1|f',
		"$database: the due letters are taken, and leases hold");
	is($app->((claim_sql('idem_claim_retry', 'corrected,new headers,received,unreported,stale')) x 2),
		'claimed duplicate', "$database: they take effect once, as does a try that was running");
	is( as($node, 'operator', $database, q{
			SELECT message_id, reason, state, body_text FROM idem_attention ORDER BY 1}),
		'killer|given up|parked|killer stale|mismatch||new',
		"$database: the correction that the try has missed is listed, and the killer is parked");

	is($app->(q{SELECT idem_receive('later', 'c', 'later'), idem_receive('received', 'c', '')}),
		't|f', "$database: only a new message is received");
	is( as($node, 'operator', $database, q{
			SELECT idem_settle('dismissed', 'c', 'letter', 'restore'), idem_replay('c')}),
		't|2', "$database: an operator brings back the dismissed and the parked letter");
	$node->safe_psql($database, q{SELECT idem_age('2 days')});
	is( $app->($take),
		'delayed|delayed||0|t dismissed|old|{"v": 1}|1|t killer|killer||5|f later|later||0|t '
		  . 'leased|leased||1|f postponed|postponed||1|t',
		"$database: the others become due");
	IdemTest::letters_are_legal($node, $database);
	is($app->(claim_sql('idem_claim_retry', 'delayed,dismissed,killer,later,leased,postponed')),
		'claimed', "$database: and are processed");
	is( as($node, 'operator', $database, q{
			SELECT string_agg(DISTINCT message_id, ','), every(settled_at IS NOT NULL) FROM idem_letter}),
		'corrected,dismissed,killer,leased,new headers,stale,unreported|t',
		"$database: only those that have failed or were corrected are kept");
	return;
}

check_each_path($node, slurp_file("$FindBin::RealBin/runner_letters.sql"), $contents, \&check);

foreach my $edition (qw(extension portable))
{
	is(as($node, 'operator', $edition, 'SELECT count(*) FROM idem_failing_consumers'),
		0, "$edition: the update grants an operator the new view");
	is( as($node, 'app', $edition, q{
			SELECT idem_receive('first', 'c', ''), idem_set_key('first', 'c', 'k'), idem_claim_in_order('next', 'c', 'k')}),
		't|t|out_of_order', "$edition: and lets a consumer use keys");
	is(as($node, 'operator', $edition, 'SELECT key FROM idem_lines JOIN idem_keyed_letters USING (key)'),
		'k', "$edition: whose lines the operator sees");
}

$node->stop;
done_testing();
