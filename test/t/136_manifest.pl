# The load check tells deliberate changes from lost data.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $claims = q{SELECT idem_claim('m', 'c'), idem_claim_position('s', 5, 'c');};
my $problem = 'SELECT problem FROM idem_load_problem();';
my $copies = 0;

sub copy_of
{
	my ($source) = @_;
	my $name = 'copy' . ++$copies;

	$node->safe_psql('postgres', "CREATE DATABASE $name TEMPLATE $source");
	return $name;
}

$node->safe_psql('postgres', "$claims SELECT idem_claim_position('idle', 1, 'other'); SELECT idem_maintain()");

# Loads that no trigger notes.
my $target = copy_of('postgres');
my $empty = 'TRUNCATE idem_consumer, idem_manifest, idem_ring, idem_generation_1, idem_stream RESTART IDENTITY;';
foreach my $option (qw(--disable-triggers --inserts))
{
	my ($consumers, $records) =
	  map { (run_command([ 'pg_dump', '--data-only', $option, "--table=$_", $node->connstr('postgres') ]))[0] }
	  qw(idem_consumer idem_generation_1);
	my @result = $node->psql($target, qq{$empty
		SELECT idem_register('stranger');
		UPDATE idem_consumer SET retention = '1 year';
		SELECT idem_maintain();
		SELECT idem_seen('m', 'stranger');\n$records
		RESET ALL; SELECT idem_claim('m', 'stranger')});

	like($result[2], qr/idem_consumer was not loaded/, "$option: records alone are refused");
	@result = $node->psql($target, qq{$empty\n$consumers
		RESET ALL; SELECT idem_maintain();\n$records
		RESET ALL; SELECT idem_claim('m', 'c')});
	like($result[2], qr/was not loaded/, "$option: with their consumers, other records may still be missing");
}

# A dump's counts do not depend on maintenance, the schema's name or a superuser.
my $source = copy_of('template0');
$node->safe_psql($source, q{
	CREATE ROLE backup IN ROLE pg_read_all_data;
	CREATE SCHEMA old;
	CREATE EXTENSION idem_inbox SCHEMA old;
	DROP SCHEMA public;
	ALTER SCHEMA old RENAME TO public;
	SELECT idem_claim(E'a ''b\\\\\n', 'c'), idem_claim_position('a b', 1, 'c')});

sub problem_after
{
	my ($prepare, @options) = @_;
	my ($script, $errors) = run_command([ qw(pg_dump --data-only --role=backup), @options, $node->connstr($source) ]);

	die $errors if $errors;
	$node->psql($target, "$prepare\n$script", on_error_stop => 0);
	return $node->safe_psql($target, $problem);
}

like(problem_after($empty, "--exclude-table-data=$_"), qr/$_ were not/, "$_ is missed before any maintenance")
  foreach qw(idem_generation_1 idem_stream);
is(problem_after("$empty SELECT idem_register('c');", '--inserts'), '', 'the counts match the rows');
$node->safe_psql($source, q{
	SELECT idem_claim_position('s' || n, 1, 'c') FROM generate_series(1, 300) n;
	SELECT idem_maintain();
	TRUNCATE idem_generation_1});
is(problem_after($empty), '', 'a table emptied before the dump is not missed');
$node->safe_psql($source, q{SELECT idem_claim_position('a b', 2, 'c'); SELECT idem_maintain()});
like(problem_after('SELECT idem_maintain();'), qr/idem_stream were not/, 'one rejected position among many is missed');

# A target that is an older copy rejects the table of positions.
my @older = map { copy_of('postgres') } 1 .. 2;
$node->safe_psql($older[0], 'SELECT idem_maintain()');
$node->safe_psql('postgres', q{SELECT idem_claim_position('s', 9, 'c'); SELECT idem_maintain()});
$node->safe_psql($_, 'TRUNCATE idem_generation_1') foreach @older;
my ($dump) = run_command([ 'pg_dump', '--data-only', $node->connstr('postgres') ]);
foreach my $database (@older)
{
	like(($node->psql($database, $dump, on_error_stop => 0))[2],
		qr/idem_stream_pkey/, "$database: newer positions are rejected");
	like(($node->psql($database, q{SELECT idem_claim_position('s', 9, 'c')}))[2],
		qr/rows of table idem_stream were not loaded/, "$database: and are not claimed again");
}

$node->safe_psql('postgres', q{CALL idem_unregister('other')});
foreach my $case (
	[ q{SELECT idem_forget('m', 'c')}, 'claimed|duplicate' ],
	[ q{CALL idem_forget_many('c', '-infinity')}, 'claimed|duplicate' ],
	[ q{SELECT idem_rewind('s', 0, 'c')}, 'duplicate|claimed' ])
{
	my ($change, $outcomes) = @$case;
	my $copy = copy_of('postgres');

	$node->safe_psql($copy, $change);
	is(($node->psql($copy, $claims))[1], $outcomes, "just after copying: $change");
	$node->safe_psql($copy, "SELECT idem_maintain(); $change");
	is(($node->psql(copy_of($copy), $claims))[1], $outcomes, "just before copying: $change");
}

is($node->safe_psql(copy_of('postgres'), "TRUNCATE idem_generation_1; $claims"),
	'claimed|duplicate', 'a copy may be emptied on purpose');
is( $node->safe_psql(copy_of('postgres'), qq{
		TRUNCATE idem_consumer, idem_generation_1, idem_stream RESTART IDENTITY;
		SELECT idem_claim('m', 'new'); $problem $claims}),
	"claimed\n\nclaimed|claimed", 'and its consumer ids used again');

my $updated = copy_of('template0');
$node->safe_psql($updated, q{
	CREATE EXTENSION idem_inbox VERSION '1.0';
	SELECT idem_claim('m', 'c');
	CALL idem_unregister('c');
	VACUUM FULL idem_consumer;
	ALTER EXTENSION idem_inbox UPDATE});
is(($node->psql($updated, "$problem SELECT idem_maintain(); $claims"))[1],
	"\nnothing\nclaimed|claimed", 'an update after the last consumer was unregistered');

$node->stop;
done_testing();
