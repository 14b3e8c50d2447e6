# What the portable edition reads again after a wait or a lock, where the extension waits
# differently.  The specs named recheck_* have the races that both editions share.
#
# Subject: portable
# Depth: quick
# Tags: coverage

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
IdemPortable::install($node, 'postgres');

# The policies stop a query of the function named in test.pause_in, after it has taken its snapshot.
$node->safe_psql('postgres', <<'SQL');
CREATE ROLE app;
SELECT idem_grant('app', 'consumer'), idem_grant('app', 'operator');
CREATE FUNCTION pause() RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	stack text;
BEGIN
	GET DIAGNOSTICS stack = PG_CONTEXT;
	PERFORM pg_advisory_xact_lock(1) WHERE stack ~ nullif(current_setting('test.pause_in', true), '');
	RETURN true;
END $$;
SELECT format('ALTER TABLE %I ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY', name),
	   format('CREATE POLICY pause ON %I USING (pause())', name)
FROM unnest('{idem_record,idem_outbox}'::text[]) name \gexec
SQL

my ($holder, $waiter) = map { $node->background_psql('postgres', on_error_stop => 0) } 1, 2;

# race SETUP, FIRST, SECOND: the output or error of SECOND, which waits for the commit of FIRST.
sub race
{
	my ($setup, $first, $second) = @_;

	$node->safe_psql('postgres',
		"SELECT idem_reset(); DELETE FROM idem_consumer; SELECT idem_register('c', owner => 'app'); $setup");
	$holder->query_safe("BEGIN; SELECT pg_advisory_xact_lock(1); $first");
	$waiter->query_until(qr/started\n/, "SET ROLE app;\n\\echo started\n$second;\n");
	IdemTest::poll($node, 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
	$holder->query_safe('COMMIT');

	my $answer = $waiter->query('RESET ALL') . $waiter->{stderr};
	$waiter->{stderr} = '';
	return $answer;
}

like(race('', "SELECT idem_register('new')", "SELECT idem_claim('m', 'new')"),
	qr/permission denied for consumer/, 'a first claim is refused if another role registers the consumer first');

foreach my $claim ("idem_claim('m', 'c', max_wait => '1 h')", "idem_claim_position('s', 1, 'c', max_wait => '1 h', after => -1)")
{
	is(race('', "CALL idem_unregister('c'); SELECT idem_register('c', owner => 'app'), $claim", "SELECT $claim"),
		'duplicate', "$claim follows a consumer that is registered anew");
}

is( race(
		"SELECT idem_begin('m', 'c', lease => '0')",
		"SELECT idem_takeover('m', 'c')",
		"SET test.pause_in = '_idem_find'; SELECT idem_takeover('m', 'c') IS NULL"),
	't', 'a takeover loses to one that commits between its lookup and its lock');

# Deleting the last held message makes a timer of the one before it, whose handler leases it meanwhile.
race(
	q{SELECT idem_claim('m', 'c'), idem_send('a', ''), idem_send('b', ''), idem_send('c', '');
	  SELECT idem_unsent_lease('c', older_than => '0', lease => '1 day');
	  SELECT idem_unsent_fail(id, 'down') FROM idem_outbox WHERE destination = 'c'},
	"SELECT idem_unsent_renew('c', ARRAY[id], '{0}', '1 day') FROM idem_outbox WHERE destination = 'b'",
	"SET test.pause_in = '_idem_start_timer'; SELECT idem_settle_cause('c', 'unsent', 'down', 'dismiss')");
is( $node->safe_psql('postgres', q{
		SELECT FROM idem_sent(ARRAY(SELECT id FROM idem_outbox WHERE destination = 'a')), idem_age('1 hour');
		SELECT count(*) FROM idem_unsent_lease('c');
		SELECT destination FROM idem_outbox}),
	"0\nb", 'a timer does not cut a lease short');

$_->quit foreach $holder, $waiter;
$node->stop;
done_testing();
