# Runs the regression tests of the shared interface (sql/*.sql) on both editions
# and compares the rows or the SQLSTATE of each statement.  Statements that use
# the extension's own objects are left out on both sides.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my @tests = qw(attempt attention batch claim claim_complete complete consumer dead error
  fingerprint id_type import lease one_statement privilege quarantine record result strict
  synchronous_commit takeover_next unregister);

my $extension_only = join '|', qw(
  idem_ring idem_generation idem_kept idem_maintain idem_message_id idem_stats idem_fail
  idem_stream_stats idem_claims\b idem_require_claim idem_attention_after pg_extension
  lone_claim require_finish require_complete ^SHOW\sidem ^.set\s(VERBOSITY|SHOW_CONTEXT));

sub statements
{
	my ($text) = @_;
	my @statements = ('');

	while ($text =~ /\G(--\N* | '[^']*' | "[^"]*" | (\$[a-z]*\$).*?\2 | \\; | \\\N* | \w+ | .)/gsx)
	{
		my $token = $1;

		next if $token =~ /^--/ || ($token =~ /^\s/ && $statements[-1] eq '');
		$statements[-1] .= $token;
		push @statements, '' if $token =~ /^(?:;|\\\w)/;
	}
	return grep { $_ ne '' && !/$extension_only/ } @statements;
}

sub for_portable
{
	my ($statement) = @_;

	$statement =~ s/^(?:CREATE|DROP) EXTENSION idem_inbox;/CALL harness.reset();/;
	$statement =~ s/^SET idem_inbox\.(\w+) (?:=|TO) '?(.*?)'?;/CALL harness.set('$1', '$2');/;
	$statement =~ s/^RESET idem_inbox\.(\w+);/CALL harness.set('$1');/;
	return $statement;
}

my $node = IdemTest::new_node('main', extension => 0, conf => ['log_statement = none'],
	init => { extra => [ '--encoding=UTF8', '--locale=C' ] });
$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');
$node->safe_psql('portable', slurp_file(IdemPortable::path('test/portable/harness.sql')));

foreach my $test (@tests)
{
	my @statements = statements(slurp_file(IdemPortable::path("sql/$test.sql")));
	my @expected = IdemPortable::answers($node, 'postgres', @statements);
	my @got = IdemPortable::answers($node, 'portable',
		# Dropping the extension would have removed the role's grants.
		map { for_portable($_) =~ s/^DROP ROLE (.*);/DROP OWNED BY $1; DROP ROLE $1;/r } @statements);
	my @compared = grep { !IdemPortable::known_difference($test, $statements[$_]) } keys @statements;
	my @different = grep { $got[$_] ne $expected[$_] } @compared;

	ok(@compared > 10 && !@different, "$test: " . @compared . ' of ' . @statements . ' statements compared');
	diag "$statements[$_]\n  extension: $expected[$_]\n  portable:  $got[$_]" foreach @different;
}

$node->stop;
done_testing();
