# However an installation came to a version, its objects are those of a fresh
# one: definitions, comments, privileges, what a dump keeps.  From each version
# whose full script is there or in test/upgrade/; and from the present one to a
# next one that exists in this test, which sees that this sees something.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $directory = IdemTest::script_directory($node);
my @old = map { s{.*/}{}r } glob "$FindBin::RealBin/../upgrade/idem_inbox--*.sql";
append_to_file("$directory/$_", slurp_file("$FindBin::RealBin/../upgrade/$_")) foreach @old;
my ($default) = slurp_file("$directory/idem_inbox.control") =~ /^default_version = '(.*)'$/m;

my $facts = slurp_file("$FindBin::RealBin/../upgrade/catalog.sql");

my $databases = 0;

sub facts_after
{
	my (@statements) = @_;
	my $database = 'upgrade_' . ++$databases;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, $_) foreach @statements;
	return $node->safe_psql($database, $facts);
}

sub updated
{
	my ($from, $to) = @_;

	return facts_after("CREATE EXTENSION idem_inbox VERSION '$from'",
		"ALTER EXTENSION idem_inbox UPDATE TO '$to'");
}

# Says which facts are missing, and which are too many.
sub is_as_fresh
{
	my ($updated, $fresh, $script) = @_;
	my %updated = map { $_ => 1 } split /\n/, $updated;
	my %fresh = map { $_ => 1 } split /\n/, $fresh;
	my @differences = (
		(map { "missing:  $_" } grep { !$updated{$_} } sort keys %fresh),
		(map { "left over: $_" } grep { !$fresh{$_} } sort keys %updated));

	ok(!@differences, "$script leads to the objects of a fresh installation")
	  or diag(join "\n", "After $script, compared with a fresh installation:",
		@differences, "Each change of the SQL objects belongs in $script, too.");
	return;
}

my $fresh = facts_after('CREATE EXTENSION idem_inbox');
cmp_ok(scalar(split /\n/, $fresh), '>', 200, 'there are facts');
foreach my $from (map { m{/idem_inbox--([^-]*)\.sql$} } glob "$directory/idem_inbox--*.sql")
{
	is_as_fresh(updated($from, $default), $fresh, "idem_inbox--$from--$default.sql") if $from ne $default;
}

# The next version has something new, and a function with other arguments.  It
# is derived from the last version that has a full script.
$default = '1.0';
my $new = <<'SQL';
CREATE FUNCTION idem_new_in_test(message_id text) RETURNS idem_message_id
	AS 'MODULE_PATHNAME', 'idem_message_id_from_text' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_new_in_test(text) IS 'only in a test';
REVOKE ALL ON FUNCTION idem_new_in_test(text) FROM PUBLIC;
ALTER TABLE idem_consumer ADD COLUMN note text;
COMMENT ON COLUMN idem_consumer.note IS 'only in a test';
SQL
my $full = slurp_file("$directory/idem_inbox--$default.sql") . $new;
$full =~ s/(idem_stats_reset\(consumer text DEFAULT NULL)\)/$1, other idem_outcome DEFAULT 'busy')/;
$full =~ s/idem_stats_reset\(text\)/idem_stats_reset(text, idem_outcome)/g;
my ($function) = $full =~ /^(CREATE FUNCTION idem_stats_reset.*?;\nCOMMENT .*?;\n)/ms;
my ($view) = $full =~ /^(CREATE VIEW idem_generation .*?^GRANT .*?;\n)/ms;
my $replace = <<"SQL";
$function
CALL pg_temp.replace_function('idem_stats_reset(text)', 'idem_stats_reset(text, idem_outcome)');
CALL pg_temp.drop_view('idem_generation');
$view
SQL
my $step;

sub write_step
{
	$step = IdemTest::write_update($node, $default, 'next', $replace . shift);
	return;
}

append_to_file("$directory/idem_inbox--next.sql", $full);
$fresh = facts_after("CREATE EXTENSION idem_inbox VERSION 'next'");
write_step($new);
is_as_fresh(updated($default, 'next'), $fresh, "idem_inbox--$default--next.sql");

# The function that was replaced is the one that users knew.
$node->safe_psql('postgres', q{CREATE ROLE app});
my @use = ("CREATE EXTENSION idem_inbox VERSION '$default'", q{
	GRANT EXECUTE ON FUNCTION idem_stats_reset TO app;
	GRANT SELECT ON idem_generation TO app WITH GRANT OPTION;
	GRANT SELECT ON idem_generation TO PUBLIC;
	CREATE FUNCTION mine() RETURNS void BEGIN ATOMIC SELECT idem_stats_reset('c'); END});
$node->safe_psql('postgres', $_) foreach @use;
my ($rc, $out, $err) = $node->psql('postgres', "ALTER EXTENSION idem_inbox UPDATE TO 'next'");
like($err, qr/cannot change function public.idem_stats_reset\(text\) because other objects depend on it\nDETAIL:  function public.mine\(\)/,
	'stored expressions of other arguments are not overlooked');
$node->safe_psql('postgres', q{
	DROP FUNCTION mine();
	ALTER EXTENSION idem_inbox UPDATE TO 'next'});
is( $node->safe_psql('postgres', q{
		SELECT has_function_privilege('app', 'idem_stats_reset(text, idem_outcome)', 'EXECUTE'),
			   has_table_privilege('app', 'idem_generation', 'SELECT WITH GRANT OPTION'),
			   has_table_privilege('public', 'idem_generation', 'SELECT')}),
	't|t|t', 'grants survive');
my ($dump) = run_command([ 'pg_dump', '-s', $node->connstr('postgres') ]);
like($dump, qr/GRANT ALL ON FUNCTION public.idem_stats_reset\(.*\) TO app;/, '... and are dumped');
like($dump, qr/GRANT SELECT ON TABLE public.idem_generation TO app WITH GRANT OPTION;/, '... those on a view');
($rc, $out, $err) = $node->psql('postgres', 'DROP ROLE app');
like($err, qr/privileges for function idem_stats_reset.*\nprivileges for view idem_generation/, '... and keep the role');
$node->safe_psql('postgres', 'DROP OWNED BY app; DROP ROLE app');

# What is forgotten in the step shows.
foreach my $line (grep { /^(COMMENT|REVOKE|ALTER)/ } split /\n/, $new)
{
	write_step($new =~ s/^\Q$line\E\n//mr =~ s/^COMMENT ON COLUMN .*\n//mr);
	isnt(updated($default, 'next'), $fresh, "without: $line");
}
unlink $step, "$directory/idem_inbox--next.sql", map { "$directory/$_" } @old;

$node->stop;
done_testing();
