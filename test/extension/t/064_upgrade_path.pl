# The update leads to the catalog of a fresh installation: definitions,
# comments, privileges and what a dump keeps.  Users' grants survive the update.
# The update from 1.0 runs every script; test/upgrade/objects.pl starts from each release's own build.
#
# Subject: update
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main');
my $catalog = slurp_file("$FindBin::RealBin/../../upgrade/catalog.sql");
my $databases = 0;

# Runs each statement in its own session, in a new database; returns its name.
sub database_after
{
	my (@statements) = @_;
	my $database = 'update_' . ++$databases;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, $_) foreach @statements;
	return $database;
}

sub catalog_of
{
	my ($database) = @_;

	return { map { $_ => 1 } split /\n/, $node->safe_psql($database, $catalog) };
}

my $fresh = catalog_of('postgres');

sub differences
{
	my ($database) = @_;
	my $updated = catalog_of($database);

	return join "\n", (map { "only in schema/: $_" } grep { !$updated->{$_} } sort keys %$fresh),
	  (map { "only after the update: $_" } grep { !$fresh->{$_} } sort keys %$updated);
}

# The privileges that a dump gives to the role app, by object name.
sub dumped_grants
{
	my ($database) = @_;
	my ($dump) = run_command([ 'pg_dump', '-s', $node->connstr($database) ]);

	return map { $_ => 1 } $dump =~ /^GRANT \w+ ON \w+ public\.(\w+).* TO app;$/mg;
}

my ($last) = slurp_file("$FindBin::RealBin/../../../Makefile") =~ /^last_release = (\S+)/m;

$node->safe_psql('postgres', 'CREATE ROLE app');
foreach my $release ('1.0', $last)
{
	my $create = "CREATE EXTENSION idem_inbox VERSION '$release'";
	my $update = 'ALTER EXTENSION idem_inbox UPDATE';
	my $updated = database_after($create, $update);

	is(differences($updated), '', "update from $release")
	  or diag 'A new or changed object needs a directive in schema/update/X.Y/; see schema/update/assemble.awk.';
	is($node->safe_psql($updated, q{SELECT detail FROM idem_health() WHERE status <> 'ok' AND "check" <> 'maintenance'}),
		'', 'idem_health() has no finding');

	is(differences(database_after("BEGIN; $create; $update; COMMIT")), '',
		"update from $release in the transaction that installed it");

	my $database = database_after($create, q{
		GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO app;
		GRANT SELECT ON ALL TABLES IN SCHEMA public TO app});
	my %before = dumped_grants($database);
	$node->safe_psql($database, $update);
	my %after = dumped_grants($database);
	my @remaining = grep { $before{$_} } split /\n/, $node->safe_psql($database, q{
		SELECT relname FROM pg_class UNION SELECT proname FROM pg_proc WHERE NOT proname ^@ '_idem_'});

	cmp_ok(scalar @remaining, '>', 50, "$release: grants are dumped");
	is(join(' ', grep { !$after{$_} } @remaining), '', 'also after the update');

	$database = database_after($create, map { "ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO app" } qw(FUNCTIONS TABLES SCHEMAS));
	like(($node->psql($database, $update))[2], qr/WARNING: +default privileges grant EXECUTE .* to app$/m,
		"$release: the update warns that new functions are granted by default");
	is($node->safe_psql($database, q{SELECT detail FROM idem_health() WHERE status <> 'ok' AND "check" <> 'maintenance'}),
		'', 'and gives that role no access to the data');
}

foreach my $mistake (
	q{COMMENT ON VIEW idem_inbox IS NULL},
	q{GRANT EXECUTE ON FUNCTION idem_claim TO PUBLIC},
	q{ALTER FUNCTION idem_claim STABLE},
	q{ALTER TABLE idem_consumer ADD COLUMN note text})
{
	isnt(differences(database_after("CREATE EXTENSION idem_inbox; $mistake")), '',
		"the comparison notices $mistake");
}

# A value that ALTER TYPE has added cannot be used until its transaction commits.
is( $node->safe_psql(database_after(), q{
		BEGIN; CREATE EXTENSION idem_inbox; SELECT 'out_of_order'::idem_outcome; COMMIT}),
	'out_of_order', 'a migration can use every outcome in the transaction that installs');

$node->stop;
done_testing();
