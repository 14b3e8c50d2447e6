# Runs the isolation tests of the consumer's interface (test/extension/specs) again, with
# idem_pack() between the steps.  The expected output is the same.
#
# Subject: history
# Depth: full

use strict;
use warnings;

use File::Basename qw(dirname);
use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my @tests = qw(attempt claim_begin claim_completed claim_consumers claim_deadlock
  claim_isolation_level claim_lock_timeout claim_max_wait claim_prepared claim_savepoint
  claim_terminate claim_visible claim_wait dead import lease_abandon one_statement
  quarantine_concurrent quarantine_notify record_complete record_uncommitted sending serializable_messages
  takeover_complete takeover_extend takeover_next);

# Two copies that wait for a packed record do not queue, so either may win.
my $unordered = 'takeover abandon begin two_begin three_begin rollback record';

my $top = "$FindBin::RealBin/../../..";
my $tester = dirname((run_command([ 'pg_config', '--pgxs' ]))[0]) . '/../test/isolation/isolationtester';
plan skip_all => 'isolationtester is not installed' unless -x $tester;

sub with_packing
{
	my ($spec) = @_;

	$spec =~ s/^permutation $unordered\n//m;

	# The tester cannot tell that a step marked (*) waits, so the next one must end that.
	$spec =~ s/^permutation\K((?:[ \t]+.*\n)+)/' PACK' . $1 =~ s{\w++(?!\(\*)(?:\([^)]*\))?\K}{ PACK}gr/gme;
	$spec =~ s/^(?=permutation)/session packer\nstep PACK { CALL pack(); }\n/m;
	return $spec;
}

sub without_packing
{
	my ($output) = @_;

	$output =~ s/^step PACK: CALL pack\(\);\n| PACK\b(?!:)//gm;
	$output =~ s/^starting permutation: $unordered\n.*?(?=^starting permutation)//ms;
	return $output =~ s/^Parsed test spec.*\n//r;
}

my $node = IdemTest::new_node('main',
	conf => [ 'max_prepared_transactions = 5', 'autovacuum = off', 'log_statement = none',
		'intervalstyle = postgres_verbose', 'idem_inbox.require_finish = off', 'idem_inbox.lease = 0' ]);
$node->safe_psql('postgres', q{
	CREATE TABLE packed (records bigint);
	CREATE PROCEDURE pack() LANGUAGE sql AS 'INSERT INTO packed SELECT idem_pack()';
	CREATE SCHEMA test;
	CREATE PROCEDURE test.empty_inbox() LANGUAGE sql AS $$
		SELECT idem_reset();
		DELETE FROM idem_consumer;
	$$});

foreach my $test (@tests)
{
	my $spec = with_packing(slurp_file("$top/test/extension/specs/$test.spec"));
	my ($got, $expected) = map { "$PostgreSQL::Test::Utils::tmp_check/$test.$_" } qw(got expected);
	my $output;

	local $ENV{PGAPPNAME} = "isolation/$test";
	local $ENV{PGISOLATIONTIMEOUT} = 60;
	IPC::Run::run([ $tester, $node->connstr('postgres') ], '<', \$spec, '>&', \$output);
	append_to_file($got, without_packing($output));
	append_to_file($expected, without_packing(slurp_file("$top/test/extension/expected/$test.out")));
	is((run_command([ 'diff', '-U5', $expected, $got ]))[0], '', "$test: the same output");
	cmp_ok($node->safe_psql('postgres', 'SELECT sum(records) FROM packed; TRUNCATE packed'),
		'>', 0, "$test: records were packed");
}

$node->stop;
done_testing();
