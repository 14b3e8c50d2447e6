# A role that is no superuser has put its code into the inbox of the release in $RELEASE_DIR.
# The update refuses before it runs any of that code, or else runs none.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(as copy_of dump_of release_before release_node restore switch_to_this_build without_old_parts);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = release_node('autovacuum = off');
my $update = 'SET client_min_messages = error; ALTER EXTENSION idem_inbox UPDATE';
my $refuses = release_before('1.8');
my $refusal = qr/ERROR: .* not a superuser/;
my $claim = q{SELECT idem_claim('first-paid', 'ledger')};
my $members = q{
	SELECT objid FROM pg_depend JOIN pg_extension e ON (refobjid, deptype) = (e.oid, 'e') WHERE extname = 'idem_inbox'};
my $tables = "FROM pg_class WHERE relkind = 'r' AND oid IN ($members)";

# planted() fails if it runs as a superuser.  It is immutable, so that planning a query runs it too.
my $triggers = qq{
	CREATE FUNCTION planted() RETURNS bool LANGUAGE plpgsql IMMUTABLE AS \$\$ BEGIN
		ASSERT NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user), 'planted code ran';
		RETURN true;
	END \$\$;
	CREATE FUNCTION planted_trigger() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.planted(); RETURN NULL; END';
	SELECT format('CREATE TRIGGER planted BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %I EXECUTE FUNCTION planted_trigger()', relname)
	$tables \\gexec
};
my $everything = $triggers . qq{
	SELECT format('CREATE INDEX ON %I ((planted()))', relname) $tables \\gexec
	SELECT format('CREATE OR REPLACE VIEW %s AS SELECT * FROM (%s) v WHERE planted()', oid::regclass, rtrim(pg_get_viewdef(oid), ';'))
	FROM pg_class WHERE relkind = 'v' AND oid IN ($members) \\gexec
	SELECT format('ALTER DOMAIN %I ADD CHECK (planted()) NOT VALID', typname) FROM pg_type WHERE typtype = 'd' AND oid IN ($members) \\gexec
	SELECT format('CREATE OR REPLACE FUNCTION %s.%I(%s) RETURNS %s LANGUAGE plpgsql AS %L', pronamespace::regnamespace, proname,
				  pg_get_function_arguments(p.oid), pg_get_function_result(p.oid), 'BEGIN PERFORM public.planted(); END')
	FROM pg_proc p JOIN pg_language l ON l.oid = prolang
	WHERE p.oid IN ($members) AND prokind = 'f' AND (lanname IN ('sql', 'plpgsql') OR proname ~ '^_idem_|_rows\$') \\gexec
};

sub errors_of_update
{
	my ($database) = @_;

	return ($node->psql($database, $update))[2];
}

$node->safe_psql('postgres', 'CREATE ROLE deploy SUPERUSER; CREATE ROLE installer SUPERUSER; CREATE ROLE app');
foreach my $owner (qw(deploy installer))
{
	$node->safe_psql('postgres', "CREATE DATABASE $owner");
	$node->safe_psql($owner, "GRANT CREATE ON SCHEMA public TO deploy, app; SET ROLE $owner; CREATE EXTENSION idem_inbox;\n"
		  . "\\set round first\n" . slurp_file("$FindBin::RealBin/fill.sql"));
}
$node->safe_psql('postgres', 'ALTER ROLE deploy NOSUPERUSER');
$node->safe_psql(copy_of($node, 'deploy', 'replaced'), "SET ROLE deploy; $everything");
$node->safe_psql(copy_of($node, 'installer', 'attached'), "GRANT ALL ON ALL TABLES IN SCHEMA public TO app; SET ROLE app; $triggers");
$node->safe_psql(copy_of($node, 'installer', 'audited'), $triggers =~ s/ASSERT NOT .*//r);
like(($node->psql($_, 'DELETE FROM idem_resolution'))[2], qr/planted code ran/, "$_: a superuser can run the planted code")
  foreach qw(replaced attached);
switch_to_this_build($node);

like(errors_of_update('replaced'), $refuses ? $refusal : qr/\A\z/, "a demoted owner's code does not run");
like(errors_of_update('attached'), $refuses ? $refusal : qr/\A\z/, "nor does an application's trigger");
is(errors_of_update('audited'), '', "a superuser's own trigger is no obstacle");

if ($refuses)
{
	$node->safe_psql('attached', 'REVOKE TRIGGER, REFERENCES ON ALL TABLES IN SCHEMA public FROM app');
	like(errors_of_update('attached'), $refusal, 'the trigger stays refused after a REVOKE');
	foreach (1 .. $node->safe_psql('attached', "SELECT count(*) $tables"))
	{
		$node->safe_psql('attached', errors_of_update('attached') =~ /review and run: (.*)/);
	}
	is($node->safe_psql('attached', "$update; $claim"), 'duplicate', "but not after each table's hint");

	like(errors_of_update('deploy'), $refusal, 'a demoted owner is refused even if it has changed nothing');
	is($node->safe_psql(restore($node, 'restored', without_old_parts($node, dump_of($node, 'deploy'))), $claim),
		'duplicate', 'a dump of its inbox can be restored');
	$node->safe_psql('deploy', "ALTER ROLE deploy SUPERUSER; $update; ALTER ROLE deploy NOSUPERUSER");
}
else
{
	$node->safe_psql('deploy', $update);
}

is( $node->safe_psql('deploy', qq{
		SELECT proowner::regrole FROM pg_proc WHERE oid IN ($members)
		UNION SELECT relowner::regrole FROM pg_class WHERE oid IN ($members)}),
	'deploy', 'the demoted owner gets the new objects');
unlike(dump_of($node, 'deploy', '--schema-only'), qr/^(GRANT|REVOKE) .*idem_/m, 'and a dump grants nothing on them');
$node->safe_psql('deploy', q{SELECT idem_grant('app', 'consumer')});
is(as($node, 'app', 'deploy', "$claim; SELECT idem_receive('m', 'ledger', 'x'); SELECT message_id FROM idem_take('ledger')"),
	'duplicate t m', 'its inbox works');

$node->stop;
done_testing();
