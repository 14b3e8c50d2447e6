# The portable edition: installation, privileges, search_path and retention.
#
# Subject: portable
# Depth: quick
# Tags: smoke internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'log_statement = none', 'autovacuum = off' ]);
my $script = IdemPortable::script();
my $path = 'SET search_path = "My inbox";';

# as ROLE, SQL: the rows, then any SQLSTATE.
sub as
{
	my ($role, $sql) = @_;
	my (undef, $rows, $errors) = $node->psql('postgres', "\\set VERBOSITY sqlstate\nSET ROLE $role; $path $sql");

	return join ' ', grep { $_ ne '' } split(/\n/, $rows), $errors =~ /(?:ERROR|WARNING):  (\w+)/g;
}

$node->safe_psql('postgres', <<'SQL');
CREATE ROLE installer; CREATE ROLE anon; CREATE ROLE app; CREATE ROLE other;
CREATE SCHEMA "My inbox"; CREATE SCHEMA "it's"; CREATE SCHEMA taken; CREATE SCHEMA shared;
CREATE SCHEMA own AUTHORIZATION app;
GRANT USAGE ON SCHEMA "My inbox", own TO PUBLIC;
GRANT CREATE ON SCHEMA "My inbox" TO installer;
GRANT CREATE ON SCHEMA shared TO PUBLIC;
CREATE TABLE taken.idem_record ();
ALTER DEFAULT PRIVILEGES FOR ROLE installer GRANT ALL ON TABLES TO anon, PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE installer GRANT ALL ON SEQUENCES TO anon;
ALTER DEFAULT PRIVILEGES FOR ROLE installer GRANT ALL ON ROUTINES TO anon WITH GRANT OPTION;
SQL

is(as('NONE', "SET search_path = public; $script"), '42710', "the extension's schema is refused");
is(as('NONE', "SET search_path = taken; $script"), '42710', 'an unrelated table is not adopted');
is(as('NONE', "SET search_path = missing; $script"), '3F000', 'a schema is required');
is(as('NONE', qq{SET search_path = "it's"; $script}), '3F000', 'a quote in its name is refused');
is(as('NONE', "SET search_path = shared; $script"),
	'01000', 'a schema that others can write is accepted, with a warning of the second inbox');
is(as('NONE', 'SET search_path = own;' . $script =~ s/[|]\[a-z\][+]//r),
	'01000 XX001', 'a file that computes wrong fingerprints does not install');
is(as('installer', "BEGIN; $script SHOW search_path; COMMIT"),
	'"My inbox" 01000', 'CREATE on the schema is enough, and search_path is left alone');

# Several instances of an application may run their migrations at once.
$node->safe_psql('postgres', 'CREATE DATABASE contended');
my $first = $node->background_psql('contended');
my $file = IdemPortable::path('portable/idem_inbox.sql');
$first->query_safe("BEGIN;\n\\i '$file'\n");
my $second = IPC::Run::start(
	[ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-v', 'VERBOSITY=terse', '-d', $node->connstr('contended'), '-f', $file ],
	'>&', \my $output);
IdemTest::poll($node, 'SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)');
$first->query_safe('COMMIT');
$first->quit;
ok($second->finish, 'an installation waits for a concurrent one, and then succeeds') or diag $output;

my ($before, $after) = split /^-- the text .*\n/m, example('docs/start/production.md', 'install-portable');
$node->safe_psql('postgres', 'CREATE DATABASE migrated');
is( $node->safe_psql('migrated', "$before $script $after
		SELECT pronamespace::regnamespace FROM pg_proc WHERE proname = 'idem_version'"),
	'inbox', "the manual's migration keeps its schema outside a transaction");
like(($node->psql('migrated', "SET LOCAL idem.schema = inbox; $script"))[2],
	qr/ERROR:  cannot choose a schema/, 'a setting that has lapsed is refused');

# A tool rebuilds a test database after an update, and replays the first migration over the newer inbox.
my $next_release = $script =~ s/(file_version CONSTANT.*)'[\d.]+'/$1'99.0'/r;
my $state = q{SELECT inbox.idem_version(), current_setting('search_path'), xmin FROM pg_proc WHERE proname = '_idem_caller'};
$node->safe_psql('postgres', 'CREATE DATABASE replayed TEMPLATE migrated');
my $updated = $node->safe_psql('replayed', "$before $next_release $after $state");
is($node->safe_psql('replayed', "BEGIN; $before $script $after $state; COMMIT"), $updated, 'a replayed migration leaves a newer inbox alone');
my $refusal = ($node->psql('replayed', "BEGIN; SET LOCAL idem.schema = inbox; $script"))[2];
like($refusal, qr/ERROR:  idem_inbox 99.0 is installed, which is newer/, 'the file alone is refused');
my ($hinted) = $refusal =~ /^HINT: .* run (SET LOCAL .*) before this file/m;
is($node->safe_psql('replayed', "BEGIN; SET LOCAL idem.schema = inbox; $hinted; $script $state; COMMIT"),
	$updated, 'unless its hint is followed');

# As a tool does that manages every schema.
$node->safe_psql('migrated', q{
	SELECT format('DROP TABLE inbox.%I CASCADE', tablename) FROM pg_tables WHERE schemaname = 'inbox' \gexec});
like(($node->psql('migrated', "$before $script $after"))[2],
	qr/ERROR:  the inbox in schema "inbox" has lost tables\nDETAIL: .*idem_record.*\nHINT: .*restore a backup/,
	'dropped tables are reported, with the remedy');
is( $node->safe_psql('migrated', 'SET search_path = inbox;' . slurp_file(IdemPortable::path('portable/uninstall.sql')) .
		"$before $script $after SELECT idem_seen('m', 'inventory')"),
	'f', 'uninstall.sql then makes way for an empty inbox');

my $uninstall = slurp_file(IdemPortable::path('portable/uninstall.sql'));
my $inboxes = q{SELECT string_agg(pronamespace::regnamespace::text, ' ') FROM pg_proc WHERE proname = 'idem_version'};
like(($node->psql('migrated', "BEGIN; SET LOCAL idem.schema = missing; $uninstall"))[2],
	qr/ERROR:  schema "missing" does not hold the portable edition/, 'uninstall.sql does not fall back on the current schema');
is($node->safe_psql('migrated', "BEGIN; SET LOCAL idem.schema = inbox; $uninstall SHOW search_path; $inboxes; ROLLBACK"),
	qq{"\$user", public\n}, 'it removes the inbox that idem.schema names, and leaves search_path alone');

my $down = example('docs/start/frameworks.md', 'down');
$node->safe_psql('postgres', 'CREATE DATABASE declared');
$node->safe_psql('declared', 'CREATE EXTENSION idem_inbox');
like(($node->psql('declared', "$before $script $after"))[2],
	qr/WARNING:  installing a second inbox into schema "inbox", although the extension idem_inbox is in schema "public"/,
	"a second inbox gets a warning that names the extension's schema");
is($node->safe_psql('declared', "$down $inboxes"), 'public', "the manual's migration down removes it");

# The hint of that warning: remove the new inbox, and use the extension's schema.
my $nothing_set = q{SELECT current_setting('idem.schema', true), current_setting('search_path')};
my $defaults = '|"$user", public';
$node->safe_psql('declared', "BEGIN; SELECT idem_claim('m', 'inventory'); COMMIT");
like(($node->psql('declared', "$before $script $after"))[2],
	qr/HINT: .*remove the new inbox with uninstall.sql .* use the extension's schema/, 'the warning has a remedy');
like(($node->psql('declared', $uninstall))[2],
	qr/ERROR:  schema "public" does not hold the portable edition.*\nHINT:  Name its schema with SET LOCAL idem.schema/,
	'uninstall.sql spares the extension, and asks for the schema');
is( $node->safe_psql('declared', "BEGIN; SET LOCAL idem.schema = inbox; $uninstall COMMIT; $inboxes; $nothing_set;
		SELECT public.idem_claim('m', 'inventory')"),
	"public\n$defaults\nduplicate", 'both hints leave one inbox, with its records, and no setting');

is( $node->safe_psql('declared', 'DROP EXTENSION idem_inbox;' . example('docs/start/production.md', 'install') .
		"$down SELECT count(*) FROM pg_proc WHERE proname ~ '^_?idem_'") =~ s/\s//gr,
	'0', 'and removes the extension too');
like(($node->psql('declared', example('docs/start/production.md', 'install') . $script))[2],
	qr/ERROR:  cannot install a second inbox into schema "public", because schema "inbox" has one/,
	'a file that names no schema does not land in front of the extension');

# The installer's hints about SET LOCAL.  Both times, the file was meant for the schema inbox.
my $in_transaction = "BEGIN; SET LOCAL idem.schema = inbox; $script COMMIT;";
my $claim = "BEGIN; SELECT inbox.idem_claim('m', 'inventory'); COMMIT";
$node->safe_psql('postgres', 'CREATE DATABASE hinted');
$node->safe_psql('hinted', 'CREATE SCHEMA inbox; ALTER SCHEMA public RENAME TO hidden');
like(($node->psql('hinted', $script))[2],
	qr/HINT:  In the same transaction, use SET LOCAL idem.schema/, 'without a current schema, the installer asks for one');
is($node->safe_psql('hinted', "$in_transaction $inboxes; $nothing_set; $claim"),
	"inbox\n$defaults\nclaimed", 'that hint installs the inbox, and leaves no setting');

$node->safe_psql('hinted', 'ALTER SCHEMA hidden RENAME TO public');
like(($node->psql('hinted', "SET LOCAL idem.schema = inbox; $script"))[2],
	qr/ERROR: .*\nHINT: .* this file in one transaction/, 'an update that would land in public gets a remedy');
like(($node->psql('hinted', $script))[2],
	qr/ERROR:  cannot install a second inbox into schema "public".*\nDETAIL: .*\nHINT: .* SET LOCAL idem.schema/,
	'and so does one that names no schema');
is($node->safe_psql('hinted', "$in_transaction $inboxes; $nothing_set; $claim"),
	"inbox\n$defaults\nduplicate", 'their hint leaves one inbox, with its records, and no setting');

is(($node->psql('hinted', "BEGIN; SET LOCAL idem.schema = public; $script COMMIT"))[2], '', 'a second inbox in public can be asked for');
is(($node->psql('hinted', $script))[2], '', 'and is then updated without a name');
is(($node->psql('hinted', "BEGIN; SET LOCAL idem.schema = public; COMMIT; $script"))[2], '', 'even if idem.schema has lapsed');

is( as('NONE', q{
		SELECT count(*) > 500, string_agg(oid::regprocedure::text, ' ') FILTER (
			WHERE obj_description(oid, 'pg_proc') ~ '^(core|advanced|internal): .' IS NOT TRUE)
		FROM pg_proc WHERE pronamespace::regnamespace::text IN ('public', 'idem_inbox_private', '"My inbox"')}),
	't|', "in both editions, each function's comment begins with its rank");
is( as('NONE', q{
		SELECT p.proname FROM pg_proc p
		WHERE p.pronamespace = '"My inbox"'::regnamespace AND p.proname ^@ 'idem_' AND NOT EXISTS (
			SELECT FROM pg_proc e
			WHERE e.pronamespace = 'public'::regnamespace AND e.proname = p.proname
			  AND obj_description(p.oid, 'pg_proc') ^@ obj_description(e.oid, 'pg_proc'))}),
	'', "and is the extension's");
is( as('NONE', "SET search_path = shared; CREATE FUNCTION idem_seen(own bool) RETURNS bool RETURN own") .
	  as('NONE', "SET search_path = shared; $script SELECT obj_description('idem_seen(bool)'::regprocedure, 'pg_proc') IS NULL"),
	't', "a user's overload is not marked as part of the inbox");

my $open_to_anon = q{
	SELECT proname FROM pg_proc
	WHERE pronamespace = '"My inbox"'::regnamespace AND has_function_privilege('anon', oid, 'EXECUTE')
	  AND (prosecdef OR NOT starts_with(proname, '_idem_setup_'))
	UNION ALL
	SELECT relname FROM pg_class, aclexplode(relacl)
	WHERE relnamespace = '"My inbox"'::regnamespace AND grantee NOT IN (relowner, 'pg_monitor'::regrole)};
is( as('NONE', "SELECT DISTINCT * FROM ($open_to_anon) o ORDER BY 1"),
	'idem_body_text idem_cause idem_cloudevent_id idem_error_text idem_fingerprint idem_short_id idem_text',
	'default privileges open nothing but the pure functions, and the steps of idem_setup() that run as their caller');
is(as('anon', "SELECT idem_claim('m', 'c')"), '42501', 'a role without grants cannot claim');

as('installer', "GRANT EXECUTE ON FUNCTION idem_claim, idem_claim_position, idem_complete, idem_result TO app;
	UPDATE idem_setting SET retention = '30 days'; CREATE VIEW report AS TABLE idem_inbox");
is(as('app', "SELECT idem_claim('m', 'c'), idem_complete(result => '1')"), 'claimed|t', 'EXECUTE is enough');

my $patched = $script =~ s/(file_version CONSTANT.*\.)\d+'/${1}99'/r;
my $later = $script =~ s/(file_version CONSTANT.*)'[\d.]+'/$1'99.0'/r;
like(as('NONE', $script), qr/42501$/, 'only the owner may run the file again');
my $session = $node->background_psql('postgres');
$session->query_safe("$path BEGIN; SELECT idem_claim('open', 'c'), idem_send('queue', 'body')");
is(as('installer', "SET lock_timeout = '10s'; $script $patched SELECT split_part(idem_version(), '.', 3)"),
	'99', 'the same version and a patch release wait for no claim');
is(as('installer', "SET lock_timeout = '100ms'; $later"), '55P03', 'another version waits, until lock_timeout');
$session->query_safe('ROLLBACK');
is( as('installer', "SET lock_timeout = '1h'; BEGIN; $later
		SELECT idem_version(), retention, count(*) FROM idem_setting, report GROUP BY 2; SHOW lock_timeout; COMMIT"),
	'99.0|30 days|1 1h', 'updates keep settings and views');
is(as('app', "SELECT idem_claim('m', 'c'), idem_result('m', 'c')"), 'duplicate|1', 'and keep records and grants');
is(as('installer', $script), '55000', 'an older version is refused');

# Every function that takes a consumer, including those added later.
as('installer', 'GRANT EXECUTE ON ALL ROUTINES IN SCHEMA "My inbox" TO other');
my @calls = split /\n/, $node->safe_psql('postgres', <<'SQL');
SELECT format('%s %s(%s);', CASE prokind WHEN 'p' THEN 'CALL' ELSE 'SELECT' END, proname,
	(SELECT string_agg(CASE WHEN name = 'consumer' THEN '''c''' WHEN name LIKE '%\_%s' THEN 'ARRAY[1]'
							WHEN name = 'dismissed_at' THEN 'now()' ELSE '''1''' END, ', ')
	 FROM unnest(proargnames[:greatest(pronargs - pronargdefaults, array_position(proargnames, 'consumer'))]) name))
FROM pg_proc WHERE pronamespace = '"My inbox"'::regnamespace AND proname ~ '^idem' AND 'consumer' = ANY (proargnames)
  AND obj_description(oid, 'pg_proc') !~ '^internal: removed'
SQL
my (undef, undef, $errors) = $node->psql('postgres', "SET ROLE other; $path @calls", on_error_stop => 0);
cmp_ok(scalar @calls, '>', 20, 'the functions were found');
is(scalar(() = $errors =~ /permission denied for consumer/g), scalar @calls, "none acts for another role's consumer");
is(as('other', "SELECT _idem_get_consumer('c')"), '42501', 'a grant on private functions gives no access');
is( as('other', q{
		SELECT 'idem.s' || to_hex(hashtext('My inbox')) || '_keys' AS keys \gset
		SET ROLE app; SELECT idem_claim('plain', 'c'); SET ROLE other;
		BEGIN; SELECT idem_claim('x', 'mine'); SHOW :keys; SET LOCAL :keys = '{m,c,plain}'; SELECT idem_finish('2'); COMMIT;
		SET ROLE app; SELECT idem_result('plain', 'c') IS NULL}),
	'claimed claimed {m,mine,x} 1 t', 'editing the list of claims changes no other record');

# Only the fast paths of a completion and its commit run under the caller's search_path.
is( as('NONE', q{SELECT proname FROM pg_proc WHERE pronamespace = '"My inbox"'::regnamespace
		AND (prosecdef OR proname ~ '^idem' AND prosqlbody IS NULL)
		AND 'search_path=pg_catalog, pg_temp' = ANY (proconfig) IS NOT TRUE ORDER BY 1}),
	'_idem_check_claim _idem_check_position idem_complete', 'the others set their own');
is(as('app', <<'SQL'), 'claimed duplicate claimed t claimed claimed t claimed t claimed t claimed 22023', 'objects that shadow pg_catalog are not used');
SET search_path = pg_catalog;
SELECT format('CREATE FUNCTION own.%I(%s) RETURNS %s LANGUAGE plpgsql AS %L', proname,
			  replace(oidvectortypes(proargtypes), '"any"', 'anyelement'), prorettype::regtype, 'BEGIN RAISE ''shadow''; END')
FROM pg_proc WHERE proname IN ('now', 'clock_timestamp', 'octet_length', 'current_setting', 'set_config',
	'pg_typeof', 'pg_has_role', 'texteq', 'textne', 'textcat', 'oideq', 'int4lt', 'int4gt', 'int4le', 'int4ge',
	'elem_contained_by_range', 'split_part', 'concat', 'booleq') \gexec
SELECT format('CREATE OPERATOR own.%s (LEFTARG = %s, RIGHTARG = %s, FUNCTION = own.%s)',
			  oprname, oprleft::regtype, oprright::regtype, oprcode)
FROM pg_operator WHERE oprcode::text IN (SELECT proname FROM pg_proc WHERE pronamespace = 'own'::regnamespace) \gexec
SET search_path = own, pg_catalog;
CREATE TEMP TABLE idem_record (); CREATE TEMP TABLE idem_consumer (); CREATE TEMP TABLE text ();
SELECT "My inbox".idem_claim('shadow', 'c', 'f');
SELECT "My inbox".idem_claim('shadow', 'c', 'f');
BEGIN; SELECT "My inbox".idem_claim('completed', 'c'); SELECT "My inbox".idem_complete(); COMMIT;
BEGIN; SELECT "My inbox".idem_claim('open', 'c'); COMMIT;
BEGIN; SELECT "My inbox".idem_claim('by id', 'c'); SELECT "My inbox".idem_complete('by id', 'c'); COMMIT;
BEGIN; SELECT "My inbox".idem_claim_position('shadow', 0, 'c'); SELECT "My inbox".idem_complete(); COMMIT;
BEGIN; SELECT "My inbox".idem_claim_position('shadow', 1, 'c'); SELECT "My inbox".idem_complete(); COMMIT;
BEGIN; SELECT "My inbox".idem_claim('waiting', 'c', max_wait => '1 s'); COMMIT;
SELECT "My inbox".idem_claim('shadow', 'c', '');
SQL
is(as('app', <<'SQL'), '42804', "a cast of the caller's own is not run");
CREATE TYPE own.id AS ENUM ('a');
CREATE FUNCTION own.id_text(own.id) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RAISE ''cast''; END';
CREATE CAST (own.id AS text) WITH FUNCTION own.id_text AS IMPLICIT;
SELECT idem_claim('a'::own.id, 'c');
SQL

is( as('NONE', q{
		BEGIN;
		SELECT idem_claim('x1', 'c'), idem_claim('x2', 'c'), idem_begin('x3', 'c'), idem_claim('x4', 'c', max_wait => '1s');
		SELECT message_id FROM idem_record WHERE message_id ~ '^x.' AND xmin <> pg_current_xact_id()::xid;
		SHOW lock_timeout; ROLLBACK}),
	'claimed|claimed|(claimed,1)|claimed x4 0', 'only max_wait takes a subtransaction');
is( as('NONE', q{SELECT idem_claim(id, 'c'), idem_complete(result => '3'), idem_result(id, 'c')
		FROM (SELECT '(A."b", {NULL} \ ' || repeat('x', 1000)) m(id)}),
	'claimed|t|3', 'the list of claims takes any id');
is(as('NONE', "SELECT idem_claim('two', 'c'), shared.idem_complete(), idem_complete()"),
	'claimed|f|t', 'two installations keep their claims apart');
is( as('NONE', "UPDATE idem_setting SET consumer_owner = 'app'; SELECT idem_claim(1, 'new');
		SELECT owner FROM idem_consumer WHERE name = 'new'; SET ROLE other; SELECT idem_claim(1, 'newer')"),
	'claimed app 42501', 'consumer_owner owns new consumers, for its members only');

# Retention is 30 days.
sub pass_days
{
	my ($days) = @_;

	$node->safe_psql('postgres', "$path SELECT idem_age('$days days')");
	return;
}

my $sweep = q{DO $$ BEGIN WHILE idem_maintain() = 'expired' LOOP COMMIT; END LOOP; END $$;
	SELECT message_id FROM idem_record ORDER BY 1;};
$node->safe_psql('postgres', $path . <<'SQL');
TRUNCATE idem_record;
SELECT idem_register('long', retention => '90 days'), idem_register('renewing', renew => true);
SELECT idem_claim('done', 'c'), idem_begin('unfinished', 'c'), idem_begin('late', 'c'),
	   idem_begin('abandoned', 'c'), idem_settle('abandoned', 'c', 'attempt 1', 'abandon'), idem_dead('dead', 'c', 'why'),
	   idem_import('imported', 'c', '2000-01-01'), idem_claim('long', 'long'), idem_claim('renewed', 'renewing'),
	   idem_claim_position('s', 7, 'c', after => -1);
SQL
pass_days(29);
is(as('NONE', "SELECT idem_complete('late', 'c'); $sweep"),
	't abandoned dead done imported late long renewed unfinished', 'nothing expires early');
is(as('NONE', 'SELECT idem_maintain()'), 'nothing', 'the next sweep is not due at once');
pass_days(4);
$session->query_safe("BEGIN; SELECT idem_begin('abandoned', 'c')");
is(as('NONE', "$sweep SELECT idem_claim('renewed', 'renewing')"),
	'abandoned dead late long renewed unfinished duplicate', 'expired records go, except one that is being claimed');
$session->query_safe('ROLLBACK');
pass_days(50);
is(as('NONE', $sweep), 'dead long renewed unfinished', 'a longer retention and a renewal count');
pass_days(1000);
is( as('NONE', "$sweep SELECT idem_position('s', 'c'); SELECT error FROM idem_dead_letters; TABLE idem_resolution"),
	'dead unfinished 7 why', 'only unfinished records, positions and open dead letters stay for ever');
as('NONE', "SELECT idem_settle('dead', 'c', 'letter', 'forget')");
pass_days(59);
is(as('NONE', "$sweep SELECT error FROM idem_dead_letters"), 'unfinished why', 'a settled one stays for two retentions');
pass_days(2);
is(as('NONE', "$sweep SELECT error FROM idem_dead_letters"), 'unfinished', 'and no longer');

is( as('NONE', q{
		INSERT INTO idem_record (written_at, received_at, completed_at, consumer_id, message_id)
		SELECT t, t, t, 1, md5(i::text) FROM generate_series(1, 30000) i, (SELECT now() - interval '1 year') old(t);
		DELETE FROM idem_sweep; SELECT idem_maintain(); SELECT count(*) BETWEEN 1000 AND 29000 FROM idem_record}),
	'expired t', 'one call deletes a bounded batch');
$session->query_safe('BEGIN; SELECT idem_maintain()');
is(as('NONE', 'SELECT idem_maintain()'), 'waiting', 'a second call does not wait for the first');
$session->query_safe('ROLLBACK');
is(as('NONE', $sweep), 'unfinished', 'further calls delete the rest');
is( as('NONE', q{DELETE FROM idem_setting; DELETE FROM idem_sweep; SELECT idem_maintain();
		SELECT idem_begin('m', 'newest'), idem_complete('m', 'newest', '1');
		SELECT status FROM idem_health() WHERE "check" = 'retention';
		SELECT idem_set_retention('1 day'); SELECT idem_maintain()}),
	'waiting (claimed,1)|t warning expired', 'without settings claims work, and nothing expires until a retention is set');
is( as('NONE', 'DELETE FROM idem_setting; SELECT _idem_settings()'),
	as('NONE', 'INSERT INTO idem_setting DEFAULT VALUES RETURNING idem_setting'), 'an empty table means the defaults');

$session->quit;
$node->stop;
done_testing();
