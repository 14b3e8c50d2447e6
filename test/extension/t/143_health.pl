# idem_health(): cause each problem, run its hint, and see the check pass.
#
# Subject: health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	init => { allows_streaming => 'logical' },
	preload => 1,
	extension => 0,
	conf => [
		'idem_inbox.worker = off', "idem_inbox.naptime = '1h'",
		'max_prepared_transactions = 1', 'autovacuum = off',
		"lock_timeout = '1min'"
	]);

# Hints must quote this name, and run without it in the search_path.
my $home = q{"In'box %s"};
my $path = "SET search_path = $home;";

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

sub monitor
{
	my ($query, $server) = @_;

	return ($server // $node)->safe_psql('postgres', $query, extra_params => [ '-U', 'monitor' ]);
}

sub findings
{
	my ($server) = @_;

	return monitor(qq{
		SELECT * FROM $home.idem_health()
		WHERE status <> 'ok' OR hint IS NOT NULL OR detail IS NULL}, $server);
}

# Returns "status: detail" and the hint.
sub health
{
	my ($check) = @_;

	return split /\|/, monitor(qq{
		SELECT status || ': ' || detail, hint FROM $home.idem_health() h WHERE h.check = '$check'});
}

sub is_cured
{
	my ($check, $expected, $cause) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;    ## no critic (ProhibitPackageVars)

	sql("$path $cause") if defined $cause;
	my ($finding, $hint) = health($check);
	like($finding, $expected, "$check: $expected");
	sql($hint);
	is(findings(), '', "$check: all is ok after the hint");
	return;
}

sql(<<"SQL");
CREATE SCHEMA inbox;
CREATE EXTENSION idem_inbox SCHEMA inbox;
ALTER SCHEMA inbox RENAME TO $home;
CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
CREATE ROLE "Web user";
CREATE ROLE intern;
GRANT USAGE ON SCHEMA $home TO PUBLIC;
SELECT $home.idem_claim('m', 'c'), $home.idem_begin('unfinished', 'c');
SQL
is( monitor(qq{SELECT string_agg("check", ' ') FROM $home.idem_health()}),
	'maintenance retention indexes triggers ring version publications privileges casts persistence retries',
	'one row per check');
like(
	($node->psql('postgres', "$path GRANT EXECUTE ON FUNCTION idem_health TO intern; SET ROLE intern; SELECT idem_health()"))[2],
	qr/HINT: .*pg_monitor/, 'other roles are told what they lack');

# Maintenance
is_cured('maintenance', qr/^warning: Maintenance has never run.*worker off/);
IdemTest::poll($node, q{SELECT current_setting('idem_inbox.worker')::bool});
is_cured('maintenance', qr/^warning: Maintenance last ran/,
	q{UPDATE idem_ring SET counted_at = now() - interval '11 hours'});

my $session = $node->background_psql('postgres');
my $pid = $session->query_safe('SELECT pg_backend_pid()');
$session->query_safe("$path BEGIN; SELECT idem_claim('open', 'c')");
# Packing goes on meanwhile, which must not hide that vacuuming does not.
my $overdue = q{
	SELECT count(*) FROM idem_claim_many(ARRAY(SELECT gen_random_uuid() FROM generate_series(1, 500)), 'c');
	UPDATE idem_ring SET counted_at = counted_at - interval '9 hours';
	SELECT idem_age('1 hour');
	SELECT idem_maintain();} x 3;
sql("$path SELECT idem_pack()");
sql("$path $overdue");
my ($delay, $advice) = health('maintenance');
like($delay, qr/^warning: A vacuum is .* overdue.*pid $pid,/, 'maintenance: a session delays a vacuum');
like(sql($advice), qr/idle in transaction/, 'the hint shows that session');
$session->query_safe('COMMIT');
$session->quit;
is(findings(), '', 'all is ok after its commit');
is_cured('maintenance', qr/^warning: .*overdue.*prepared transaction/,
	"BEGIN; SELECT idem_claim('open', 'c'); PREPARE TRANSACTION 'it''s pid 1'; $overdue");
sql("$path SELECT idem_maintain()");
$session = $node->background_psql('postgres');
$pid = $session->query_safe('SELECT pg_backend_pid()');
$session->query_safe("$path BEGIN; LOCK idem_history_block IN SHARE MODE");
like(sql("$path SELECT wait_kind, wait_hint FROM idem_generation WHERE role = 'current'"),
	qr/^lock\|SELECT pg_terminate_backend\($pid,/, 'idem_generation has a code and a hint for a lock');
is_cured('maintenance', qr/^warning: Maintenance is blocked.* pid $pid .* holds ShareLock on .*idem_history_block\./,
	q{UPDATE idem_ring SET counted_at = counted_at - interval '9 hours'; SELECT idem_maintain();} x 3);
$session->{run}->kill_kill;

# A backlog: each call packs less than has arrived since the last.
sql(qq{$path SET maintenance_work_mem = '1MB'; SELECT idem_maintain();} . q{
	SELECT count(*) FROM idem_claim_many(ARRAY(SELECT gen_random_uuid() FROM generate_series(1, 12000)), 'c');
	SELECT idem_age('11 hours');
	SELECT idem_maintain();} x 2);
is_cured('maintenance', qr/^warning: Maintenance runs, but has had a backlog for 11:/);
is(sql("$path SELECT count(*) FROM idem_record WHERE completed_at IS NOT NULL"), '0', 'the hint catches up');

# Retention
is((health('retention'))[0], 'ok: The retention is 14 days (source: default).', 'the default retention');
is_cured('retention', qr/^warning: The retention is 400 days \(source: stored\)\. idem_set_retention\(\) has stored 20 days/,
	q{SELECT idem_set_retention('20 days'); SET idem_inbox.retention = '400d'; SELECT idem_maintain()});
is((health('retention'))[0], 'ok: The retention is 400 days (source: idem_set_retention).', 'the hint keeps the value');
is_cured('retention', qr/^warning: .*idem_inbox.retention is 00:00:30 for database postgres\. It is ignored/s,
	'SET client_min_messages = error; ALTER DATABASE postgres SET idem_inbox.retention = 30');
is_cured('retention', qr/^warning: The retention is 00:00:30 .* under an hour/,
	q{SELECT idem_inbox_private._idem_store_retention('30')});

# Indexes and triggers are taken from the catalog, so that new ones are covered.
my $ours = q{ANY (SELECT unnest(extconfig) FROM pg_extension WHERE extname = 'idem_inbox')};
my $definitions = qq{
	SELECT pg_get_indexdef(indexrelid), indisprimary::text FROM pg_index WHERE indrelid = $ours
	UNION ALL
	SELECT pg_get_triggerdef(oid), tgenabled::text FROM pg_trigger WHERE tgrelid = $ours
	ORDER BY 1};
my $installed = sql($definitions);

is_cured('indexes', qr/^warning: Index idem_manifest_name is missing\.$/, 'DROP INDEX idem_manifest_name');
is_cured('indexes', qr/^error: Index idem_consumer_name_key is missing/, qq{
	SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname)
	FROM pg_constraint WHERE conrelid = $ours AND contype IN ('p', 'u') \\gexec
	SELECT format('DROP INDEX %s', indexrelid::regclass) FROM pg_index WHERE indrelid = $ours \\gexec});

is_cured('indexes', qr/^error: Index idem_record_unfinished has the wrong definition\.$/, q{
	DROP INDEX idem_record_unfinished;
	CREATE INDEX idem_record_unfinished ON idem_record (consumer_id, received_at)});
is_cured('indexes', qr/^error: Index idem_record_pkey has the wrong definition\.$/, q{
	ALTER TABLE idem_record DROP CONSTRAINT idem_record_pkey, ADD PRIMARY KEY (message_id, consumer_id)});

my $invalidate = q{
	UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'idem_record_unfinished'::regclass};
is_cured('indexes', qr/^error: Index idem_record_unfinished is not valid\.$/, $invalidate);
sql("$path SELECT idem_register('idle')");
foreach my $damage ('DROP INDEX idem_record_unfinished',
	'ALTER TABLE idem_record DROP CONSTRAINT idem_record_pkey', $invalidate)
{
	my $claim = "$path SELECT idem_claim('unfinished', 'c'), count(*) FROM idem_takeover_next('idle')";

	sql("$path $damage");
	my ($repair) = ($node->psql('postgres', $claim))[2] =~ /^HINT: .* the index with: (.*)$/m
	  or die "no hint after $damage";
	is(sql("$repair $claim"), 'needs_reconciliation|0', "a call's hint works: $repair");
}

$session = $node->background_psql('postgres');
$session->query_safe("$path BEGIN; LOCK idem_record IN ROW EXCLUSIVE MODE");
$node->psql('postgres', "$path SET lock_timeout = 1; REINDEX INDEX CONCURRENTLY idem_record_pkey");
$session->query_safe('ROLLBACK');
is_cured('indexes', qr/^warning: Index idem_record_pkey_ccnew is left over/);

my $alter_all = "FROM pg_class WHERE oid = $ours AND relkind = 'r' \\gexec";
is_cured('triggers', qr/^warning: .* is disabled/,
	"SELECT format('ALTER TABLE %I DISABLE TRIGGER ALL', relname) $alter_all");
is_cured('triggers', qr/^warning: .* does not fire during replication/,
	"SELECT format('ALTER TABLE %I ENABLE TRIGGER ALL', relname) $alter_all");
is_cured('triggers', qr/^warning: .* is missing/,
	"SELECT format('DROP TRIGGER %I ON %s', tgname, tgrelid::regclass) FROM pg_trigger WHERE tgrelid = $ours \\gexec");
is(sql($definitions), $installed, 'the hints restore indexes and triggers as installed');

is_cured('persistence', qr/^error: Table idem_record uses the access method other/, q{
	CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler;
	ALTER TABLE idem_record SET ACCESS METHOD other});

# A load whose consumers were rejected
is_cured('ring', qr/^error: The inbox is only partly restored: consumer "c" shares.*\. Empty.* SELECT \Q$home\E\.idem_accept_load\(\)/,
	q{INSERT INTO idem_manifest (stamp, kind, relation, consumer_id, name)
	  VALUES (0, 'state', 'idem_consumer', 1, 'loaded')});

sql('CREATE DATABASE older');
my ($status, $update) = split /\|/, $node->safe_psql('older', q{
	CREATE EXTENSION idem_inbox VERSION '3.0';
	SELECT status, hint FROM idem_health() WHERE "check" = 'version'});
is($status, 'warning', 'version: the SQL objects are older than the library');
is($node->safe_psql('older', qq{$update SELECT status FROM idem_health() WHERE "check" = 'version'}),
	'ok', 'version: ok after the hint');
is( $node->safe_psql('older', q{
		BEGIN; UPDATE pg_extension SET extversion = '10.0' WHERE extname = 'idem_inbox';
		SELECT status FROM idem_health() WHERE "check" = 'version'}),
	'error', 'version: the library is older than the SQL objects');

# Publications
sql(<<"SQL");
CREATE TABLE book (id uuid);
CREATE PUBLICATION books FOR TABLE book WITH (publish = 'insert');
CREATE PUBLICATION everything FOR ALL TABLES;
CREATE PUBLICATION by_schema FOR TABLES IN SCHEMA $home;
CREATE PUBLICATION debezium FOR TABLE $home.idem_outbox WITH (publish = 'insert');
SQL
is(findings(), '', 'a publication may contain all of the inbox, none of it, or only the outbox');
is_cured('publications', qr/^warning: Publication "A part" lacks .*idem_ring/,
	'CREATE PUBLICATION "A part" FOR TABLE idem_history_block');
is_cured('publications', qr/^warning: .*filter or column list on .*idem_history_block, .*idem_record\./,
	'ALTER PUBLICATION "A part" SET TABLE idem_history_block WHERE (segment_id = 1), idem_record (consumer_id, message_id)');
is_cured('publications', qr/^warning: Publication everything does not publish all/,
	q{ALTER PUBLICATION everything SET (publish = 'insert, update, delete')});
is_cured('publications', qr/^error: .*idem_manifest .*idem_record .*no replica identity/s,
	'ALTER TABLE idem_manifest REPLICA IDENTITY DEFAULT; ALTER TABLE idem_record REPLICA IDENTITY NOTHING');
sql('DROP PUBLICATION books, everything, by_schema, debezium, "A part"');

# Privileges
is_cured('privileges', qr/^warning: .*Role intern may write to [^,]*idem_record\./s, qq{
	GRANT ALL ON ALL TABLES IN SCHEMA $home TO "Web user" WITH GRANT OPTION;
	SET ROLE "Web user"; GRANT DELETE ON idem_record TO intern});
is(sql(qq{$path SELECT has_table_privilege('Web user', 'idem_record', 'SELECT')}), 't', 'read access stays');
is_cured('privileges', qr/^warning: Role PUBLIC .*idem_ring/, 'GRANT UPDATE (current) ON idem_ring TO PUBLIC');
is_cured('privileges', qr/^warning: .*idem_departures/, 'GRANT ALL ON idem_departures TO intern');
is_cured('privileges', qr/^warning: .*pg_write_all_data/, 'GRANT pg_write_all_data TO intern');
is_cured('privileges', qr/^warning: Row security is enabled on idem_consumer, idem_stream,/,
	'ALTER TABLE idem_consumer ENABLE ROW LEVEL SECURITY; ALTER TABLE idem_stream ENABLE ROW LEVEL SECURITY');

# Casts
sql("CREATE CAST (varchar AS uuid) WITH INOUT AS IMPLICIT; ALTER ROLE monitor $path");
is(findings(), '', "a cast is harmless if only the monitor's search_path has the schema");
is_cured('casts', qr/^warning: .*character varying to uuid/, qq{ALTER ROLE "Web user" $path});
is(sql("$path SELECT count(*) FROM public.book WHERE id = gen_random_uuid()::varchar"),
	'0', "the application's query works after the hint");

# Unlogged relations
is_cured('persistence', qr/^error: idem_departures is unlogged.*\nidem_history_block is/,
	'ALTER TABLE idem_history_block SET UNLOGGED; ALTER SEQUENCE idem_departures SET UNLOGGED');

$session->query_safe('BEGIN; LOCK idem_ring');
like((health('maintenance'))[0], qr/^warning: .*blocked.* holds AccessExclusiveLock/, 'a locked table does not block the call');
$session->query_safe('ROLLBACK');
$session->quit;

sql("$path SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 20000)), 'c')");
cmp_ok(
	monitor(qq{
		BEGIN; SELECT count(*) FROM idem_health() \\gset
		SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname LIKE 'idem%'}),
	'<', 200, 'the records are not scanned');

$node->backup('base');
my $copy = PostgreSQL::Test::Cluster->new('copy');
$copy->init_from_backup($node, 'base', has_streaming => 1);
$copy->start;
is(findings($copy), '', 'all checks run on a standby');

# A subscriber is maintained by its publisher, unless the subscription is off.
$copy->promote;
$copy->safe_psql('postgres', "CREATE PUBLICATION inbox FOR TABLES IN SCHEMA $home");
my $publisher = $copy->connstr;
is_cured('maintenance', qr/^warning: Maintenance is paused: .*subscription "From there"/, qq{
	CREATE SUBSCRIPTION "From there" CONNECTION '$publisher dbname=postgres' PUBLICATION inbox
	WITH (slot_name = 'inbox', enabled = false, copy_data = false)});

$node->stop;
$copy->stop;
done_testing();
