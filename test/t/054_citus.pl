# examples/citus, as far as it goes without Citus, of which Debian has no
# package: two databases are two nodes, and functions of Citus's names do nothing.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('node', extension => 0);
my $examples = "$FindBin::RealBin/../../examples/citus";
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

$node->stop;
done_testing();
