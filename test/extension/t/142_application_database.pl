# Installing and updating in an application's database: its owner, its default
# privileges, its grants and its casts.
#
# Subject: setup
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $database = 'postgres';

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($database, $query);
}

# The warnings and errors that a script raises, besides that of the missing worker.
sub messages
{
	my ($query) = @_;

	return ($node->psql($database, $query))[2];
}

sub use_new_database
{
	my ($name) = @_;

	sql("CREATE DATABASE $name OWNER boss");
	$database = $name;
	return;
}

# Dumps the database as its owner and switches to a restored copy.
sub use_copy
{
	my $file = $node->basedir . "/$database.sql";

	$node->command_ok([ 'pg_dump', '-U', 'boss', '-f', $file, $database ],
		"the owner can dump $database");
	use_new_database("${database}_copy");
	sql(slurp_file($file));
	return;
}

sql('CREATE ROLE boss LOGIN; CREATE ROLE anon; CREATE ROLE "Web user"; CREATE ROLE auditor');

my $grants = <<'SQL';
SELECT name, privilege_type, grantee::regrole, grantor::regrole, is_grantable
FROM (SELECT relname, relacl FROM pg_class WHERE relkind <> 'v' OR relname = 'idem_stats'
	  UNION ALL SELECT proname, proacl FROM pg_proc WHERE proname = 'idem_version'
	  UNION ALL SELECT attrelid::regclass || '.' || attname, attacl FROM pg_attribute) o(name, acl),
	 aclexplode(acl)
WHERE name LIKE 'idem%' AND grantee::regrole::text IN ('anon', '"Web user"', 'auditor', '-')
ORDER BY 1, 2, 3, 4
SQL

# The database owner
use_new_database('owned');
my $installed = ($node->psql($database, 'CREATE EXTENSION idem_inbox'))[2];
is($installed, '', 'the installation warns of nothing');
sql(q{SELECT idem_claim('m', 'c'); SET ROLE boss; CREATE TABLE book (id serial)});
sql("SET ROLE boss; GRANT ALL ON ALL $_ IN SCHEMA public TO anon") foreach qw(TABLES SEQUENCES);
is(sql(q{SELECT has_table_privilege('anon', 'book', 'DELETE')}),
	't', "the owner's GRANT ON ALL TABLES works");
is(sql($grants), '', 'and grants nothing on the inbox');
like(messages('SET ROLE boss; DELETE FROM idem_record'),
	qr/permission denied/, 'the owner cannot change records');
use_copy();
is(sql(q{SELECT idem_claim('m', 'c')}), 'duplicate', "the owner's dump has the records");
unlike(slurp_file($node->basedir . '/owned.sql'),
	qr/idem.* TO pg_database_owner/, "and omits the extension's own grants");

# Default privileges
use_new_database('defaults');
sql(<<'SQL');
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon WITH GRANT OPTION;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO "Web user", PUBLIC;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON SEQUENCES TO anon;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO "Web user";
ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO anon;
ALTER DEFAULT PRIVILEGES FOR ROLE boss GRANT ALL ON FUNCTIONS TO auditor;
SQL
like(
	messages('BEGIN; SAVEPOINT migration; CREATE EXTENSION idem_inbox; COMMIT'),
	qr/WARNING:  default privileges grant EXECUTE .* to ("Web user", anon|anon, "Web user")$/m,
	'a warning names the roles that get EXECUTE');
my $on_tables = "SELECT DISTINCT privilege_type FROM ($grants) g WHERE name NOT IN ('idem_stats', 'idem_version')";
is(sql($on_tables), 'SELECT', 'default privileges give read access only');
is( sql(q{SELECT count(*) FROM pg_class
		  WHERE relname LIKE 'idem%' AND relkind = 'v' AND pg_relation_is_updatable(oid, true) <> 0}),
	'0', 'no view is updatable');
use_copy();
is(sql($on_tables), 'SELECT', 'also after a restore');

# Grants made on version 1.0
use_new_database('updated');
sql(<<'SQL');
CREATE EXTENSION idem_inbox VERSION '1.0';
GRANT SELECT ON idem_generation_1, idem_stats TO auditor WITH GRANT OPTION;
GRANT DELETE ON idem_quarantine TO anon;
GRANT UPDATE (lease) ON idem_consumer TO "Web user";
GRANT SELECT ON idem_departures TO PUBLIC;
GRANT EXECUTE ON FUNCTION idem_version TO anon;
ALTER DEFAULT PRIVILEGES GRANT DELETE ON TABLES TO anon;
SET ROLE auditor;
GRANT SELECT ON idem_generation_1 TO anon;
SQL
my $before = sql($grants);
like(
	messages('ALTER EXTENSION idem_inbox UPDATE'),
	qr/Role anon may write to public\.idem_quarantine\.\nHINT: .*REVOKE DELETE/,
	'the update reports existing write access');
is(sql($grants), $before, 'it keeps all grants and adds none on new tables');
use_copy();
is(sql($grants), $before, 'the grants survive a dump');

# A backup role set up for version 1.0
use_new_database('backed_up');
sql(<<'SQL');
CREATE EXTENSION idem_inbox VERSION '1.0';
CREATE ROLE "Nightly backup" LOGIN;
GRANT SELECT ON ALL TABLES IN SCHEMA public TO "Nightly backup";
GRANT SELECT ON ALL SEQUENCES IN SCHEMA public TO "Nightly backup";
ALTER EXTENSION idem_inbox UPDATE;
SQL
$node->command_like(
	[ 'pg_dump', '-U', 'Nightly backup', $database ],
	qr/^GRANT SELECT ON TABLE public\.idem_manifest TO "Nightly backup";$/m,
	'a role that could read all tables can still dump, and its new grants are dumped');

# Implicit casts: the warning appears exactly when a comparison breaks.
use_new_database('casts');
foreach my $case (
	[ 'character varying', 'uuid', 'uuid', 1 ],
	[ 'uuid', 'text', 'text', 1 ],
	[ 'character varying', 'integer', 'bigint', 1 ],
	[ 'bigint', 'text', 'text', 1 ],
	[ 'integer', 'text', 'text', 0 ])
{
	my ($source, $target, $other, $conflicts) = @$case;
	my $compare = "SELECT NULL::$source = NULL::$other";

	like(
		messages(qq{
			BEGIN; CREATE CAST ($source AS $target) WITH INOUT AS IMPLICIT; $compare;
			CREATE EXTENSION idem_inbox; $compare}),
		$conflicts
		? qr/WARNING: .*cast from $source to $target.*HINT: .*outside the search_path.*ERROR:  operator is not unique/s
		: qr/\A\z/,
		"cast from $source to $target");
}
is(messages(<<'SQL'), '', 'a schema outside the search_path avoids the conflict');
CREATE CAST (varchar AS uuid) WITH INOUT AS IMPLICIT;
CREATE SCHEMA inbox;
CREATE EXTENSION idem_inbox SCHEMA inbox;
SELECT NULL::uuid = NULL::varchar;
SQL
like(messages(q{SELECT 'x'::text = 1}), qr/operator does not exist/, 'and text = integer remains an error');

$node->stop;
done_testing();
