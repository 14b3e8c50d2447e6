# idem_use_citus() in both editions, with stubs for the catalogs of Citus.  That it
# makes the commit atomic is left to "make check-citus".
#
# Subject: citus
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	extension => 0,
	conf => [ "citus.version = 'stub'", 'allow_system_table_mods = on' ]);
my $database;

local $ENV{PGHOST} = $node->host;
local $ENV{PGPORT} = $node->port;

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($database, $query);
}

sub error_of
{
	my ($query) = @_;

	return ($node->psql($database, $query))[2];
}

sub health
{
	return sql(q{SELECT status, detail, hint FROM idem_health() h WHERE h.check = 'citus'});
}

# Citus invalidates the plans on a table that it takes over; so does the GRANT.
sub create_stubs
{
	sql(<<'SQL');
CREATE TABLE pg_catalog.pg_dist_partition (logicalrelid regclass, partmethod "char", colocationid int);
CREATE TABLE pg_catalog.pg_dist_local_group AS SELECT 0 AS groupid;
CREATE TABLE pg_catalog.pg_dist_node (nodeid int);
GRANT SELECT ON pg_dist_partition, pg_dist_local_group, pg_dist_node TO PUBLIC;
CREATE FUNCTION pg_catalog.citus_add_local_table_to_metadata(regclass) RETURNS void
	LANGUAGE sql SECURITY DEFINER AS $$ INSERT INTO pg_dist_partition VALUES ($1, 'n', 0) $$;
CREATE PROCEDURE pg_catalog.distribute(relation regclass) LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO pg_dist_partition VALUES (relation, 'h', 1);
	EXECUTE format('GRANT REFERENCES ON %1$s TO app; REVOKE REFERENCES ON %1$s FROM app', relation);
END $$;
SQL
	return;
}

# Whether a consumer's statement writes to the table that Citus manages.
sub joins
{
	my ($statement) = @_;

	return sql(qq{
		BEGIN; SET LOCAL ROLE app; $statement \\g /dev/null
		SELECT count(*) FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
		WHERE pid = pg_backend_pid() AND relname = 'idem_citus' AND mode = 'RowExclusiveLock';
		COMMIT});
}

sub run_scripts
{
	my (@steps) = @_;
	my @arguments =
	  map { /[.]sql$/ ? ('-f', IdemPortable::path("portable/$_")) : ('-c', $_) } @steps;

	return $node->command_ok([ 'psql', '-Xq1', '-v', 'ON_ERROR_STOP=1', '-d', $database, @arguments ],
		"$database: @steps");
}

$node->safe_psql('postgres', 'CREATE ROLE app; CREATE ROLE backup LOGIN; CREATE ROLE monitor');

foreach my $edition ('extension', 'portable')
{
	$database = $edition;
	$node->safe_psql('postgres', "CREATE DATABASE $edition; CREATE DATABASE ${edition}_copy");
	$edition eq 'portable'
	  ? IdemPortable::install($node, $database)
	  : sql('CREATE EXTENSION idem_inbox');
	sql(q{SELECT idem_grant('app', 'consumer'), idem_grant('backup', 'backup'),
				 idem_grant('monitor', 'monitor'), idem_register('c', owner => 'app')});
	my $table = $edition eq 'portable' ? 'public.idem_citus' : 'idem_inbox_citus.idem_citus';

	is(health(), '', "$edition: no check without Citus");
	like(error_of('SELECT idem_use_citus()'), qr/"citus" does not exist/, 'and no setup');

	create_stubs();
	like(health(), qr/^ok/, 'Citus without nodes is harmless');
	is(joins("SELECT idem_claim('early', 'c')"), 0, 'so claims go on');
	sql('INSERT INTO pg_dist_node VALUES (1)');
	like(health(), qr/^error.*not set up.*idem_use_citus/, 'with nodes, it needs the setup');
	like(error_of("SET ROLE app; SELECT $_"),
		qr/not set up for Citus.*HINT: .*SELECT public.idem_use_citus\(\)/s, "until then, it refuses $_")
	  foreach "idem_claim('x', 'c')", "idem_claim('x', 'c', max_wait => '1 s')",
	  "idem_claim_strict('x', 'c')", "idem_claim_many(ARRAY['x', 'y'], 'c')",
	  "idem_claim_position('x', 0, 'c')", "idem_claim_positions('x', '{0, 1}', 'c')",
	  "idem_claim_in_order('x', 'c', 'k')", "idem_deliver('x', 'c', 'x')", "idem_begin('x', 'c')";
	is(error_of("SELECT idem_setup('{d}', guards => false), idem_import('x', 'd')"), '', 'but a migration may call it last');

	like(error_of('SET ROLE app; SELECT idem_use_citus()'), qr/permission denied/, 'not for consumers');
	sql('ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app; SELECT idem_use_citus()');
	my $oid = sql("SELECT '$table'::regclass::oid");
	sql('ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM app; SELECT idem_use_citus()');
	is(sql("SELECT '$table'::regclass::oid"), $oid, 'a second call keeps the table');
	is(sql("SELECT has_table_privilege('app', '$table', 'DELETE, TRIGGER')"),
		'f', 'which default privileges do not reach');
	like(health(), qr/^ok.*on the coordinator/, 'healthy afterwards');

	is(joins($_), 1, "two phases for: $_")
	  foreach "SELECT idem_claim('m', 'c')", "SELECT idem_claim('w', 'c', max_wait => '1 s')",
	  "SELECT idem_claim_many(ARRAY['a', 'b'], 'c')", "SELECT idem_claim_position('s', 1, 'c', after => -1)",
	  "SELECT idem_claim_position('s', 2, 'c')", "SELECT idem_claim_positions('s', '{3, 4}', 'c')",
	  "SELECT idem_begin('t', 'c')", "SELECT idem_complete('t', 'c', attempt => 1)",
	  "SELECT idem_receive('r', 'c', 'x')", "SELECT idem_claim_retry('r', 'c')",
	  "SELECT idem_fail('f', 'c', 'bug', 'x')", "SELECT idem_claim_in_order('o', 'c', 'k')",
	  "SELECT idem_deliver('d', 'c', 'x'), idem_done()", "SELECT idem_defer('e', 'c', 'x')",
	  "SELECT idem_deliver('e', 'c', NULL, origin => 'stored'), idem_done()",
	  "SELECT idem_deliver('g', 'c', 'x', key => 'k'), idem_done()",
	  "SELECT idem_deliver('h', 'c', 'x', origin => 'redelivered')",
	  "SAVEPOINT s; SELECT idem_claim('u', 'c') \\gset\n ROLLBACK TO s; SELECT idem_claim('u', 'c')";
	is( sql(q{
			SET synchronous_commit = off; BEGIN;
			SELECT idem_claim('durable', 'c'); SHOW synchronous_commit; COMMIT}),
		"claimed\non", 'the commit is synchronous');
	like(error_of("SET citus.enable_local_execution = off; SELECT idem_claim('x', 'c')"),
		qr/requires citus.enable_local_execution/, 'a setting that would defeat it is refused');

	sql('UPDATE pg_dist_local_group SET groupid = 1');
	like(error_of($_), qr/only on the Citus coordinator\nHINT:  Connect to/, "a worker refuses: $_")
	  foreach "SELECT idem_claim('x', 'c')", "SELECT idem_claim_position('s', 9, 'c')",
	  "SELECT idem_deliver('x', 'c', 'x')", "SELECT idem_defer('x', 'c', 'x')",
	  "SELECT idem_receive('x', 'c', 'x')", 'SELECT idem_use_citus()';
	like(health(), qr/^warning.*Citus worker.*Connect to the coordinator/, 'as its health says');
	sql('UPDATE pg_dist_local_group SET groupid = 0');

	# A dump has the table, but not what Citus knows about it.
	my $dump = $node->basedir . "/$edition.dump";
	$node->command_ok([ 'pg_dump', '-U', 'backup', '-N', 'pg_catalog', '-Fc', '-f', $dump, $database ],
		'a backup role dumps');
	$database = "${edition}_copy";
	$node->command_ok([ 'pg_restore', '--exit-on-error', '-d', $database, $dump ],
		'the dump restores without Citus');
	is(sql("SELECT idem_claim('m', 'c'), idem_claim('new', 'c')") . health(),
		'duplicate|claimed', 'and works there');
	create_stubs();
	like(error_of("SELECT idem_claim('x', 'c')"), qr/Call idem_use_citus\(\) again/,
		'on another cluster, claims wait for the setup');
	like(health(), qr/^error\|Claims are refused/, 'as health says');
	sql((split /\|/, health())[2]);
	is(joins("SELECT idem_claim('x', 'c')"), 1, 'its hint helps');

	# The session has cached its plans by the time that the table is distributed.
	foreach my $case ([ 'record', "idem_claim('new ' || g, 'c')" ],
		[ 'stream', "idem_claim_position('s', g, 'c', after => -1)" ])
	{
		my ($name, $claim) = @$case;
		my $error = error_of(qq{
			SELECT $claim FROM generate_series(10, 20) g;
			CALL distribute('idem_$name');
			SELECT $claim FROM generate_series(21, 21) g});

		like($error, qr/must not be managed by Citus/, "a distributed idem_$name stops claims")
		  if $edition eq 'portable';
		like(health(), qr/^error\|Table public.idem_$name is managed/, "health reports idem_$name");
		like(error_of('SELECT idem_use_citus()'), qr/idem_$name is managed/, 'the setup refuses it');
		sql("DELETE FROM pg_dist_partition WHERE partmethod = 'h'");
	}
}

$database = 'extension_copy';
sql(q{
	CREATE TABLE work (n int);
	CREATE TRIGGER claimed BEFORE INSERT ON work EXECUTE FUNCTION idem_require_claim();
	CALL distribute('work')});
like(health(), qr/^error\|Trigger claimed on public.work/, 'a trigger that expects claims on workers');
sql('DROP SCHEMA idem_inbox_citus CASCADE');
sql('INSERT INTO pg_dist_node VALUES (1)');
like(health(), qr/^ok\|Each node has its own inbox/, 'is how an inbox per node is recognized');
is(sql("SELECT idem_claim('routed', 'c')"), 'claimed', 'whose claims are accepted');
like(error_of('SELECT idem_use_citus()'), qr/after carrying/, 'which the setup does not abandon');

sql(q{
	DROP TABLE work;
	DELETE FROM pg_dist_node;
	CREATE SCHEMA idem_inbox_citus AUTHORIZATION app CREATE TABLE idem_citus (n int);
	SELECT citus_add_local_table_to_metadata('idem_inbox_citus.idem_citus')});
is(joins("SELECT idem_claim('y', 'c')"), 0, "another role's table of that name is left alone");
sql('INSERT INTO pg_dist_node VALUES (1)');
like(health(), qr/^error.*not set up/, 'and does not count');
like(error_of("SELECT idem_claim('z', 'c')"), qr/not set up for Citus/, 'for a claim either');
like(error_of('SELECT idem_use_citus()'), qr/belongs to role app/, 'the setup names that role');

sql('REVOKE ALL ON FUNCTION idem_health_citus() FROM monitor');
like(sql(q{SET ROLE monitor; SELECT detail FROM idem_health() WHERE status <> 'ok'}),
	qr/Role monitor lacks idem_health_citus/, 'a monitor from an older dump is told what it lacks');

$database = 'extension';
run_scripts('export.sql', 'DROP EXTENSION idem_inbox', 'idem_inbox.sql', 'import.sql',
	'DROP SCHEMA idem_inbox_citus CASCADE', 'idem_inbox.sql', "SELECT idem_grant('app', 'consumer')");
is(joins("SELECT idem_claim('moved', 'c')"), 1, 'the setup moves to the portable edition');

$database = 'portable';
run_scripts('export.sql', 'uninstall.sql', 'CREATE EXTENSION idem_inbox', 'import.sql',
	"SELECT idem_grant('app', 'consumer')");
is(joins("SELECT idem_claim('moved', 'c')"), 1, 'and to the extension');
is(sql("SELECT to_regclass('public.idem_citus')"), '', 'uninstall.sql removes its table');

$node->stop;
done_testing();
