# The SQL objects of the release in $RELEASE_DIR are refused or served by this build's library.  After the
# update they equal a fresh installation, and a dump has exactly the user's grants.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(copy_of dump_of is_served release_node restore switch_to_this_build without_old_parts);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = release_node();
my $update = 'ALTER EXTENSION idem_inbox UPDATE';
my $catalog = slurp_file("$FindBin::RealBin/catalog.sql");
my $claim = q{SELECT idem_claim('m', 'c')};
my $has_compat = -e "$ENV{RELEASE_DIR}/src/idem_inbox_compat.control";
my $privileges = q{
	SELECT name, item FROM (
		SELECT oid::regprocedure::text, proacl FROM pg_proc
		UNION ALL SELECT relname, relacl FROM pg_class
		UNION ALL SELECT attrelid::regclass || '.' || attname, attacl FROM pg_attribute) o(name, acl), unnest(acl) item
	WHERE name ~ 'idem_'};

# The privileges that a dump changes, as "GRANT object role".
sub dumped_privileges
{
	my ($database) = @_;
	my $dump = dump_of($node, $database, '--schema-only');

	return join "\n", map { s/ .*? ON \w+ (?:public\.)?([\w.]+).* (?:TO|FROM) (\w+).*/ $1 $2/r } grep { /^(GRANT|REVOKE)/ } split /\n/, $dump;
}

$node->safe_psql('postgres', 'CREATE ROLE app; CREATE ROLE other; CREATE DATABASE fresh; CREATE DATABASE released');
$node->safe_psql('released', "CREATE EXTENSION idem_inbox; $claim");
$node->safe_psql(copy_of($node, 'released', 'granted'), q{
	GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO app;
	GRANT SELECT ON ALL TABLES IN SCHEMA public TO app;
	GRANT SELECT (message_id) ON idem_attention TO other;
	REVOKE SELECT ON ALL TABLES IN SCHEMA public FROM pg_monitor});
my $granted = dumped_privileges('granted');
$node->safe_psql(copy_of($node, 'granted', 'compat'), 'CREATE EXTENSION idem_inbox_compat') if $has_compat;
my @compat_dumps = $has_compat ? map { dump_of($node, 'compat', @$_) } [], [qw(--quote-all-identifiers --clean --if-exists)] : ();

switch_to_this_build($node);
$node->safe_psql('fresh', 'CREATE EXTENSION idem_inbox');

# A transaction that has updated and claimed is rolled back.
my $before_update = is_served() ? qr/\Aduplicate\z/ : qr/must be updated.*version \Q$ENV{RELEASE_VERSION}\E,.*HINT:  Run $update/s;
like(join('', ($node->psql('released', $claim))[ 1, 2 ]), $before_update, 'a claim before the update');
foreach my $undo ('ROLLBACK TO before', 'ROLLBACK')
{
	my (undef, $rows, $errors) = $node->psql('released',
		"SET client_min_messages = error; BEGIN; SAVEPOINT before; $update; $claim \\gset\n$undo; $claim");

	like("$rows$errors", $before_update, "and after an update and $undo");
}

my ($status, undef, $messages) = $node->psql('released', $update);
is($status, 0, 'the update succeeds');
like($messages, $ENV{RELEASE_LAYOUT} eq 'early' ? qr/WARNING: +some calls of the early/ : qr/\A\z/,
	'only the early layout gets a warning');
is($node->safe_psql('released', $claim), 'duplicate', 'the record is there');
IdemTest::same_lines((map { $node->safe_psql($_, $catalog) } qw(released fresh)), 'the catalog matches a fresh installation');
is(dumped_privileges('released'), '', 'and a dump grants nothing');

$node->safe_psql('granted', $update);
my %dumped = map { $_ => 1 } split /\n/, dumped_privileges('granted');
my @public = grep { !/ _idem_/ } split /\n/, $granted;
cmp_ok(scalar @public, '>', 40, "the release's dump has the user's grants");
is(join("\n", grep { !$dumped{$_} } @public), '', 'so does a dump after the update');
IdemTest::same_lines((map { $node->safe_psql($_, $privileges) } restore($node, 'restored', dump_of($node, 'granted')), 'granted'),
	'and its restore has exactly the same privileges');

if ($has_compat)
{
	my ($drop) = ($node->psql('compat', $update))[2] =~ /HINT: .* run (DROP EXTENSION \w+), and repeat/;

	is($node->safe_psql('compat', "$drop; $update; $claim"), 'duplicate', 'idem_inbox_compat has to be dropped first');
	is($node->safe_psql(restore($node, "filtered_$_", without_old_parts($node, $compat_dumps[$_])), "SET ROLE app; SELECT count(*) FROM idem_inbox"),
		1, 'the filter removes it from a dump')
	  foreach 0 .. $#compat_dumps;
}

$node->stop;
done_testing();
