# Runs the consumer's regression tests again, with idem_pack() after each
# statement outside a transaction block, and expects the same output.
#
# Subject: history
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $top = "$FindBin::RealBin/../../..";
my $pack = "CALL test.pack_between();\n";

my @tests = qw(attempt attention batch claim claim_complete complete cursor_loop dead dead_letter error
  forget_many guard id_type import lease mistakes one_statement quarantine record renew result sending strict
  takeover_next test_helpers unregister settle unsent_take);

sub with_packing
{
	my ($text) = @_;
	my ($result, $statement, $in_block, $ended) = ('', '', 0, 0);

	while ($text =~ /\G(--\N* | '[^']*' | "[^"]*" | (\$[a-z]*\$).*?\2 | \\; | \\\N* | \w+ | .)/gsx)
	{
		my $token = $1;

		$result .= $token;
		$result .= $pack
		  if $token eq "\n" && $ended && !$in_block && substr($text, pos $text, 15) ne '\echo :SQLSTATE';
		next if $token =~ /^--/ || ($token =~ /^[ \t]/ && $statement eq '');
		$ended = $token =~ /^(?:;|\\g)/;
		$statement .= $token if $token !~ /^(?:\n|\\\w)/;
		next if !$ended;
		$in_block = 1 if $statement =~ /^(?:BEGIN|START)\b/;
		$in_block = 0 if $statement =~ /^(?:COMMIT;|ROLLBACK;|PREPARE TRANSACTION)/;
		$statement = '';
	}
	return $result;
}

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ 'log_statement = none', 'max_prepared_transactions = 2', 'autovacuum = off' ],
	init => { extra => [ '--encoding=UTF8', '--locale=C' ] });
IdemTest::create_maintenance_loop($node);
$node->safe_psql('postgres', q{
	CREATE TABLE test.packed (records bigint);
	GRANT USAGE ON SCHEMA test TO PUBLIC;
	CREATE PROCEDURE test.pack_between() LANGUAGE plpgsql SECURITY DEFINER AS $$
	BEGIN
		IF EXISTS (SELECT FROM public.idem_record WHERE completed_at IS NOT NULL) THEN
			INSERT INTO test.packed SELECT public.idem_pack();
		END IF;
	EXCEPTION WHEN undefined_table OR read_only_sql_transaction THEN
	END
	$$});

# As pg_regress sets them.
local $ENV{PGTZ} = 'America/Los_Angeles';
local $ENV{PGDATESTYLE} = 'Postgres, MDY';
local $ENV{PGOPTIONS} = '-c intervalstyle=postgres_verbose';
local $ENV{PGCLIENTENCODING} = 'UTF8';

foreach my $test (@tests)
{
	local $ENV{PGAPPNAME} = "pg_regress/$test";
	my $input = with_packing(slurp_file("$top/sql/$test.sql"));
	my ($output, $differences);

	IPC::Run::run([ 'psql', '-Xaq', '-d', $node->connstr('postgres') ], '<', \$input, '>&', \$output);
	$output =~ s/^\Q$pack\E//gm;
	IPC::Run::run([ 'diff', '-u', "$top/expected/$test.out", '-' ], '<', \$output, '>&', \$differences);
	is($differences, '', $test);
}
cmp_ok($node->safe_psql('postgres', 'SELECT count(*) FROM test.packed WHERE records > 0'),
	'>', 150, 'records were packed between the statements');

$node->stop;
done_testing();
