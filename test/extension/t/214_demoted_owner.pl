# The role that has created the extension is no longer a superuser, or no longer exists, and another
# one updates it.  The inbox works, its dumps have the same grants, and no lesser role gains anything.
# test/upgrade/foreign_code.pl does the update on each release's own build.
#
# Subject: privileges update
# Depth: full
# Tags: host coverage

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $page = 'docs/operations/troubleshooting.md';
my ($last) = slurp_file(IdemPortable::path('Makefile')) =~ /^last_release = (.*)/m;
my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'log_statement = none' ]);
my $update = 'ALTER EXTENSION idem_inbox UPDATE';
my ($promote, $demote) = map { "ALTER ROLE deploy $_" } qw(SUPERUSER NOSUPERUSER);
my $owners = q{
	SELECT string_agg(DISTINCT coalesce(proowner, relowner, nspowner)::regrole::text, ' ')
	FROM pg_extension e JOIN pg_depend ON (refobjid, deptype) = (e.oid, 'e')
		 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (classid, objid)
		 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
		 LEFT JOIN pg_namespace n ON (n.tableoid, n.oid) = (classid, objid)
	WHERE extname = 'idem_inbox'};
my $functions_of_app = q{SELECT oid::regprocedure FROM pg_proc WHERE proowner = 'app'::regrole ORDER BY oid};

# Before 1.16, an update left its new objects to the role that ran it.
my $leave_to_admin = q{
	ALTER VIEW idem_lines OWNER TO admin;
	ALTER VIEW idem_streams OWNER TO admin;
	ALTER VIEW idem_ordering_keys OWNER TO admin;
	ALTER VIEW idem_inbox_private._idem_senders OWNER TO admin;
	ALTER FUNCTION idem_set_min_retention OWNER TO admin;
	ALTER FUNCTION idem_error_text OWNER TO admin;
	UPDATE pg_init_privs SET initprivs = acl
	FROM (SELECT oid, relacl FROM pg_class WHERE relowner = 'admin'::regrole
		  UNION ALL SELECT oid, proacl FROM pg_proc WHERE proowner = 'admin'::regrole) o(oid, acl)
	WHERE objoid = o.oid};

sub as
{
	my ($role, $sql) = @_;

	return $node->safe_psql('shop', "SET client_min_messages = error; $sql", extra_params => [ '-U', $role ]);
}

# install VERSION, STATEMENT...: deploy creates the extension, and admin then runs the statements.
sub install
{
	my ($version, @statements) = @_;

	$node->safe_psql('postgres', "SET client_min_messages = error; DROP DATABASE IF EXISTS shop; CREATE DATABASE shop OWNER app; $promote");
	as('deploy', "CREATE EXTENSION idem_inbox VERSION '$version'");
	as('admin', $_) foreach @statements;
	return;
}

sub works
{
	my ($name) = @_;

	as('admin', q{SELECT idem_setup('{orders}', guards => false)});
	my (undef, $output, $errors) = $node->psql('shop', q{
		SELECT idem_enqueue_text('orders', 'billing', 'x', jsonb_build_object('type', repeat('x', 200))),
			   idem_set_retention('30 days'), idem_maintain(), idem_receive('stored', 'orders', 'x') \gset
		SELECT count(*) FROM idem_unsent_lease('orders', older_than => '0');
		SELECT count(*) FROM idem_take('orders');
		SELECT FROM idem_attention, idem_backlog, idem_causes, idem_lines, idem_ordering_keys, idem_inbox LIMIT 0;
		SELECT detail FROM idem_health() WHERE status <> 'ok' AND "check" <> 'maintenance'},
		extra_params => [ '-U', 'app' ]);

	return is("$output$errors", "1\n1", "$name: a relay, a retry loop and the health check work");
}

sub dumped_privileges
{
	my ($dump) = run_command([ 'pg_dump', '-s', $node->connstr('shop') ]);

	return join '', grep { /^(GRANT|REVOKE|SET SESSION AUTH)/ } split /^/, $dump;
}

# Returns the script that restores it.
sub dump_to_file
{
	my $file = $node->basedir . '/shop.sql';

	system_or_bail('pg_dump', '--no-sync', '-f', $file, $node->connstr('shop'));
	return "BEGIN;\n\\i '$file'\nCOMMIT;";
}

sub restores
{
	my ($name) = @_;
	my $before = dumped_privileges();
	my $restore = dump_to_file();

	$node->safe_psql('postgres', 'DROP DATABASE shop; CREATE DATABASE shop OWNER app');
	as('admin', $restore);
	return IdemTest::same_lines(dumped_privileges(), $before, "$name: the dump restores, with the same grants");
}

sub hand_over
{
	as('admin', example($page, 'reassign') =~ s/postgres/admin/r);
	as('admin', example($page, 'initial-privileges') =~ s/postgres/admin/r) if $node->pg_version < 17;
	return;
}

$node->safe_psql('postgres', q{
	CREATE ROLE admin LOGIN SUPERUSER; CREATE ROLE deploy LOGIN; CREATE ROLE app LOGIN; CREATE ROLE ops LOGIN; CREATE ROLE helper});

install($last, $demote, $update);
is(as('admin', $owners), 'deploy', 'the update gives every object to the demoted owner');
is(dumped_privileges(), '', 'and a dump grants nothing');
works('after the update');

install('1.14', "CREATE ROLE former SUPERUSER; SET ROLE former; $update TO '$last'", $demote, $update);
is(scalar $node->psql('shop', 'DROP ROLE former'), 0, 'nothing depends any more on the role that made an earlier update');
is(dumped_privileges(), '', 'nor does a dump name it');
works('after a later demotion');

# The application's role is a superuser only while it updates.  A grant to an object's owner leaves no trace.
install('1.6', 'GRANT EXECUTE ON FUNCTION idem_claim_in_order, idem_set_key TO app');
foreach my $target ("TO '$last'", '')
{
	as('admin', "ALTER ROLE app SUPERUSER; SET ROLE app; $update $target; RESET ROLE; ALTER ROLE app NOSUPERUSER");
	is(join('', ($node->psql('shop', q{SELECT idem_defer(gen_random_uuid(), 'orders', 'x')}, extra_params => [ '-U', 'app' ]))[ 0, 2 ]),
		'0', "a consumer that has run UPDATE $target can call the functions that it created");
}
is(as('admin', $functions_of_app), '', 'although it no longer owns them');
is( as('admin', q{SELECT bool_or(has_function_privilege('app', oid, 'EXECUTE')) FROM pg_proc
				  WHERE proname IN ('idem_set_min_retention', '_idem_store_retention')}),
	'f', "it gets none that is private, or acts with the owner's privileges");
like(dumped_privileges(), qr/^GRANT \N*idem_deliver\N* TO app;/m, 'a dump has its grants');
restores('after an update by a consumer');

# The schema belongs to another role, and PUBLIC may not use it.
install($last, 'REVOKE USAGE ON SCHEMA public FROM PUBLIC', $demote);
as('admin', $update);
like(($node->psql('shop', q{SELECT idem_set_retention('30 days')}))[2], qr/permission denied for schema/,
	"the owner needs USAGE on the inbox's schema");
as('admin', example($page, 'schema-usage') =~ s/inbox/public/r);
works('with that grant');

# Users' grants on what earlier updates have left to admin.
install($last, $leave_to_admin, $demote, q{
	SELECT idem_setup('{orders}', guards => false);
	GRANT EXECUTE ON FUNCTION idem_set_min_retention TO ops WITH GRANT OPTION;
	GRANT SELECT (consumer) ON idem_lines TO ops;
	REVOKE SELECT ON idem_ordering_keys FROM pg_monitor;
	REVOKE EXECUTE ON FUNCTION idem_error_text FROM PUBLIC;
	SET ROLE ops;
	GRANT EXECUTE ON FUNCTION idem_set_min_retention TO helper});
my $privileges = dumped_privileges();
as('admin', $update);
like($privileges, qr/^SET SESSION AUTHORIZATION ops;.*^REVOKE SELECT \N* FROM pg_monitor;/ms, 'the dump has a REVOKE, and a grant by another role');
IdemTest::same_lines(dumped_privileges(), $privileges, 'the repair changes none of its lines');
restores('after the repair');

# The update has to leave the early views alone that it need not lock.
foreach my $case ([ 'a superuser', $promote, 'admin deploy' ], [ 'demoted', $demote, 'deploy' ])
{
	my ($name, $change, $expected) = @$case;

	install($last, $leave_to_admin, q{SELECT idem_setup('{orders}', guards => false)}, $change);
	my $consumer = $node->background_psql('shop', extra_params => [ '-U', 'app' ]);
	$consumer->query_safe(q{BEGIN; SELECT idem_deliver('open', 'orders', 'x'), idem_enqueue_text('orders', 'billing', 'x')});
	$consumer->query_safe(q{SELECT idem_take('orders'); SELECT idem_unsent_lease('orders')}) if $change eq $promote;
	as('admin', "SET lock_timeout = '1s'; $update");
	is($consumer->query_safe('SELECT idem_done(); COMMIT'), 't', "the owner is $name: the update waits for no consumer");
	is(as('admin', $owners), $expected, "and leaves the objects with: $expected");
	$consumer->quit;
}

# A script has given the application all tables, and perhaps more, but no private function.
my %gifts = (
	tables => q{SELECT 'ALTER TABLE ' || tablename || ' OWNER TO app' FROM pg_tables WHERE schemaname = 'public' \gexec},
	'tables, schemas and public functions' => q{
		ALTER SCHEMA idem_inbox_private OWNER TO app;
		SELECT 'ALTER TABLE ' || tablename || ' OWNER TO app' FROM pg_tables WHERE schemaname = 'public' UNION ALL
		SELECT format('ALTER ROUTINE %s OWNER TO app', oid::regprocedure) FROM pg_proc WHERE proname ~ '^idem_(claim|version)' \gexec});
foreach my $name (sort keys %gifts)
{
	install($last, $gifts{$name});
	my $before = as('admin', $functions_of_app);
	as('admin', $update);
	is(as('admin', $functions_of_app), $before, "a role that was given $name gets no function");
}

install($last, 'ALTER TABLE idem_letter OWNER TO app; ALTER FUNCTION idem_claims OWNER TO app', $demote, $update);
is(as('admin', "$functions_of_app; SELECT tablename FROM pg_tables WHERE tableowner = 'app'") =~ s/\(.*//r,
	"idem_claims\nidem_letter", "what a lesser role controls does not become the owner's");

# The remedy for what an update has not repaired.  The role is dropped afterwards.
install($last, $update, $leave_to_admin, q{SELECT idem_setup('{orders}', guards => false)}, $demote);
like(($node->psql('shop', 'TABLE idem_backlog'))[2], qr/permission denied/,
	"a later demotion locks the owner out of an early update's view");
$privileges = dumped_privileges();
hand_over();
as('admin', 'DROP OWNED BY deploy; DROP ROLE deploy; CREATE ROLE deploy LOGIN');
works('after the handover');
IdemTest::same_lines(dumped_privileges(), $privileges, 'a dump has the same grants');
restores('without the installer');

SKIP:
{
	skip 'REASSIGN OWNED also changes the initial privileges', 4 if $node->pg_version >= 17;

	install($last, $update, q{SELECT idem_setup('{orders}', guards => false)});
	$privileges = dumped_privileges();
	as('admin', 'REASSIGN OWNED BY deploy TO admin; DROP OWNED BY deploy; DROP ROLE deploy; CREATE ROLE deploy LOGIN');
	my $restore = dump_to_file();

	$node->safe_psql('postgres', 'CREATE DATABASE restored OWNER app');
	my ($number) = ($node->psql('restored', $restore))[2] =~ /ERROR:  role "(\d+)" does not exist/;
	ok($number, 'if the installer is simply dropped, a dump does not restore');
	is(scalar $node->psql('restored', qq{CREATE ROLE "$number"; $restore DROP OWNED BY "$number"; DROP ROLE "$number"}),
		0, 'unless a role has that number as its name');
	$node->safe_psql('postgres', 'DROP DATABASE restored');

	as('admin', example($page, 'initial-privileges') =~ s/deploy/$number/gr =~ s/postgres/admin/r);
	IdemTest::same_lines(dumped_privileges(), $privileges, 'the statement repairs later dumps');
	restores('after that statement');
}

# pg_upgrade gives the extension to the bootstrap superuser, but not its objects.
install($last, 'CREATE DATABASE kept TEMPLATE shop', $demote);
hand_over();
$node->safe_psql('postgres', $promote);
my $upgraded = IdemTest::new_node('upgraded', start => 0);
IdemTest::binary_upgrade($node, $upgraded);
$node = $upgraded;

as('admin', "$demote; $update");
works('handed over before pg_upgrade');
$node->safe_psql('postgres', 'DROP DATABASE shop; ALTER DATABASE kept RENAME TO shop; ALTER DATABASE shop OWNER TO app');
as('admin', $update);
is(as('admin', $owners), 'deploy', "after pg_upgrade, an update still finds the tables' owner");
like(($node->psql('shop', q{SELECT idem_unsent_lease('orders')}))[2], qr/controlled by another role/,
	'but that role must be a superuser');
$node->safe_psql('postgres', 'CREATE DATABASE kept TEMPLATE shop OWNER app');
as('admin', as('admin', q{SELECT hint FROM idem_health() WHERE status = 'error'}));
works('after the hint of idem_health()');
$node->safe_psql('postgres', 'DROP DATABASE shop; ALTER DATABASE kept RENAME TO shop');
hand_over();
works('handed over after pg_upgrade');
restores('after pg_upgrade');

$node->stop;
done_testing();
