# examples/citus, as far as it goes without Citus, of which Debian has no
# package: two databases are two nodes, and functions of Citus's names do nothing.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('node', extension => 0);
my $examples = "$FindBin::RealBin/../../../examples/citus";
my @order = ('-v', 'order_id=1042', '-v', 'copies=2');

local $ENV{PGHOST} = $node->host;
local $ENV{PGPORT} = $node->port;

# reserve DATABASE, MESSAGE, TITLE: what reserve.sql says and complains of
sub reserve
{
	my ($database, $message, $title) = @_;

	return run_command(
		[
			'psql', '-XqAt', '-v', 'ON_ERROR_STOP=1', '-d', $database, '-v',
			"message_id=$message", '-v', "title=$title", @order, '-f',
			"$examples/reserve.sql"
		]);
}

foreach my $database ('a', 'b')
{
	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, <<'SQL');
CREATE FUNCTION create_distributed_table(regclass, text, colocate_with text = 'default')
	RETURNS void LANGUAGE sql AS '';
CREATE FUNCTION run_command_on_all_nodes(command text, OUT nodeid int, OUT success bool, OUT result text)
	RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE command INTO result;
	RETURN QUERY SELECT 1, true, result;
END $$;
SQL
	$node->command_ok(
		[
			'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-d', $database, '-f',
			"$examples/cluster.sql"
		],
		"the tables of node $database");
	$node->safe_psql($database, "INSERT INTO stock_item VALUES ('Dune', 10)");
}

is((reserve('a', 'm-1', 'Dune'))[0], 'claimed', 'a message');
is((reserve('a', 'm-1', 'Dune'))[0], 'duplicate', 'its copy');
my ($stdout, $stderr) = reserve('a', 'm-2', 'Emma');
like($stderr, qr/no rows returned/, 'a title that is not there');
is( $node->safe_psql('a', q{
		SELECT reserved, (SELECT count(*) FROM reservation),
			   (SELECT string_agg(message_id::text, ' ') FROM idem_inbox)
		FROM stock_item}),
	'2|1|m-1',
	'what was done');

my $routed_past = 'ERROR:  write to "reservation" in a transaction without'
  . ' a claim of consumer "inventory.reserve-stock"';
(undef, undef, $stderr) =
  $node->psql('b', "INSERT INTO reservation VALUES (1043, 'Dune', 2)");
like($stderr, qr/\Q$routed_past\E/, 'work on a node without its claim');

$node->safe_psql('a', 'SELECT idem_pack()');
$node->command_like([ "$examples/carry", 'dbname=a', 'dbname=b' ],
	qr/^\s+1$/m, 'records follow a shard');
is((reserve('b', 'm-1', 'Dune'))[0], 'duplicate', 'and are known there');

sub carry
{
	my ($source, $target) = @_;
	local $ENV{PGDATESTYLE} = 'SQL, DMY';

	return (run_command([ "$examples/carry", "dbname=$source", "dbname=$target" ]))[1];
}

# What a node knows about consumer c, without the consumer's number.
sub contents
{
	my ($database) = @_;
	my $rows = join ' UNION ALL ', map {
		"SELECT '$_', to_jsonb(t) - 'consumer_id' FROM idem_$_ t
		 WHERE consumer_id = (SELECT consumer_id FROM idem_consumer WHERE name = 'c')"
	} qw(stream letter quarantine outbox);

	return $node->safe_psql($database, qq{
		$rows
		UNION ALL SELECT 'record', to_jsonb(t) FROM idem_inbox t WHERE consumer = 'c'
		UNION ALL SELECT 'decision', to_jsonb(t) FROM idem_resolution t
		UNION ALL SELECT 'retention', to_jsonb(max(retention)) FROM idem_generation
		UNION ALL SELECT 'consumer', to_jsonb(t) - '{consumer_id, created_at, tracked_since}'::text[]
				  FROM idem_consumer t WHERE name = 'c'
		ORDER BY 1, 2});
}

$node->safe_psql('b', "SELECT idem_register('shifts the numbers')");
$node->safe_psql('a', <<'SQL');
CREATE ROLE app;
SELECT idem_set_retention('30 days'), idem_register('c', '90 days', '7 min', 'app', true),
	   idem_set_schedule('c', '1 s', '1 min', '1 h');
BEGIN;
SELECT idem_claim(E'odd	\.
''id', 'c', idem_fingerprint('one'::text));
SELECT idem_send_text('d', 'first', '{"h": 1}'), idem_send_text('d', 'second');
SELECT idem_complete(E'odd	\.
''id', 'c', '{"total": 3}');
COMMIT;
SELECT idem_claim(E'odd	\.
''id', 'c', idem_fingerprint('two'::text));
SELECT idem_unsent_fail((SELECT id FROM idem_outbox WHERE body = 'first'), 'no route 7');
SELECT FROM idem_unsent_take('c', older_than => '0');
SELECT idem_begin('paid', 'c'), idem_complete('paid', 'c', attempt => 1);
SELECT idem_begin('abandoned', 'c'), idem_abandon('abandoned', 'c', 1);
SELECT idem_pack();
SELECT idem_claim_position('s', 7, 'c', NULL), idem_dead_position('s', 8, 'c', 'bug');
SELECT idem_receive('taken', 'c', 'x'), idem_receive('received', 'c', 'x', after => '1 h');
SELECT FROM idem_retry_take('c');
SELECT idem_fail(id, 'c', 'bug 1', 'x') FROM unnest('{failed, corrected, dismissed, twin}'::text[]) id;
SELECT idem_correct('corrected', 'c', 'y'), idem_resolve('dismissed', 'c', 'dismiss');
SELECT idem_dead('dead', 'c', 'bug', '{"a": 1}');
SQL

is(carry('a', 'b'), '', 'an inbox with everything in it is carried');
my $carried = contents('a');
like($carried, qr/^$_\|/m, "it includes: $_") foreach qw(stream letter quarantine outbox decision);
is(contents('b'), $carried, 'the target has every row and column');
is(carry('a', 'b') . carry('b', 'a'), '', 'it can be repeated, also in the other direction');
is(contents('a') . contents('b'), $carried x 2, 'which changes nothing');
is( $node->safe_psql('b', q{
		SELECT idem_claim_position('s', 7, 'c', NULL), idem_claim_position('s', 9, 'c', 8),
			   idem_claim('dead', 'c'), idem_claim_retry('dead', 'c'), idem_claim_retry('failed', 'c'),
			   idem_claim('dismissed', 'c'), (idem_begin('abandoned', 'c')).attempt}),
	'duplicate|claimed|duplicate|claimed|claimed|duplicate|2',
	'the target goes on where the source stopped');

# The nodes have diverged now.
sub is_refused
{
	my ($source, $target, $error, $name) = @_;
	my $before = contents($target);

	like(carry($source, $target), $error, "refused: $name");
	is(contents($target), $before, 'and nothing is copied');
	return;
}

is_refused('b', 'a', qr/the source has unfinished/, 'an unfinished attempt on the source');
is_refused('a', 'b', qr/the target has unfinished/, 'one on the target');
$node->safe_psql('b', q{
	SELECT idem_complete('abandoned', 'c', attempt => 2), idem_register('c', owner => current_user)});
is_refused('b', 'a', qr/has another owner/, 'another owner');
$node->safe_psql('b', "SELECT idem_register('c', owner => 'app'), idem_correct('twin', 'c', 'z')");
is_refused('b', 'a', qr/disagree about dead letter "twin"/, 'a letter with two contents');
$node->safe_psql('a', "SELECT idem_resolve('twin', 'c', 'dismiss')");
is_refused('b', 'a', qr/disagree/, 'a letter that only the target has dismissed');
is_refused('a', 'b', qr/disagree/, 'or only the source');
$node->safe_psql('a', "SELECT idem_forget('twin', 'c')");

is(carry('a', 'b') . carry('b', 'a'), '', 'both directions, after the remedies');
is( $node->safe_psql($_, q{
		SELECT idem_position('s', 'c'), idem_claim_retry('dead', 'c'), idem_claim_retry('failed', 'c'),
			   idem_claim('abandoned', 'c'),
			   (SELECT string_agg(message_id || '=' || convert_from(body, 'UTF8'), ' ' ORDER BY message_id)
				FROM idem_letter WHERE settled_at IS NULL AND superseded = 0 AND kind = 'message'),
			   idem_claim_retry('twin', 'c')}),
	'9|duplicate|duplicate|duplicate|corrected=y received=x taken=x twin=z|claimed',
	"node $_ knows what either has processed, and has the open letters")
  foreach 'a', 'b';
is($node->safe_psql('b', "SELECT * FROM idem_health() WHERE status = 'error'"),
	'', 'the target is healthy');

$node->safe_psql('a', q{
	SELECT idem_receive(n, 'keyed', 'x'), idem_set_key(n, 'keyed', 'k') FROM generate_series(1, 3) n;
	SELECT idem_claim_retry(1, 'keyed')});
is(carry('a', 'b') . $node->safe_psql('b', "SELECT message_id FROM idem_retry_take('keyed')"),
	'2', 'a carried line goes on with its next letter');

$node->stop;
done_testing();
