# The manifest follows every deliberate change, so a healthy inbox is never
# refused, and it costs the same with few consumers and with many.
#
# Subject: consumer backup
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(dump_tables empty_sql outcome_function);
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', init => { extra => ['--encoding=UTF8'] },
	conf => [ 'autovacuum = off', 'max_prepared_transactions = 1' ]);
my $maintain = "SELECT idem_maintain() \\gset\n";
my $start = empty_sql() . q{SELECT idem_claim('m', 'c'), idem_claim('m', 'd') \gset} . "\nSELECT idem_pack() \\gset\n";
my $claims = q{SELECT idem_claim('m', 'c'), idem_claim('m', 'd'), problem FROM idem_load_problem();};
my $entries = q{
	SELECT string_agg(concat_ws(' ', kind, consumer_id, name, retention), ', ' ORDER BY consumer_id)
	FROM idem_manifest WHERE relation = 'idem_consumer';};

sub sql
{
	my @statements = @_;

	return $node->safe_psql('postgres', join "\n", @statements);
}

my $delete = q{DELETE FROM idem_consumer WHERE name = 'c';};
foreach my $case (
	[ $delete, 'claimed|duplicate|' ],
	[ "SET session_replication_role = replica; $delete", 'claimed|duplicate|' ],
	[ q{CALL idem_unregister('c');}, 'claimed|duplicate|' ],
	[ 'TRUNCATE idem_consumer RESTART IDENTITY;', 'claimed|claimed|' ],
	[ q{UPDATE idem_consumer SET name = 'e', created_at = now() WHERE name = 'c';}, 'claimed|duplicate|' ],
	[ q{UPDATE idem_consumer SET consumer_id = 9 WHERE name = 'c';}, 'claimed|duplicate|' ],
	[ "COPY idem_stream FROM stdin;\n41\t2026-01-01\t1\ts\n\\.\n", 'duplicate|duplicate|' ],
	[ "COPY idem_kept FROM stdin;\n\\.\n", 'duplicate|duplicate|' ])
{
	my ($change, $outcomes) = @$case;
	my $name = $change =~ s/\n.*//sr;

	sql($start, $change);
	my $dump = dump_tables($node, 'postgres');
	is(sql($claims, $maintain, $claims), "$outcomes\nduplicate|duplicate|", "after $name");
	is(sql(empty_sql(), @{$dump}{ sort keys %$dump }, $claims), $outcomes, "in a dump after $name");
}
sql($start, $delete, 'CREATE DATABASE clone TEMPLATE postgres');
is($node->safe_psql('clone', $claims), 'claimed|duplicate|', 'a physical copy is not a load');

is(sql($start, q{UPDATE idem_consumer SET retention = '2 days';}, q{SELECT idem_register('c', '1 day') \gset}, $maintain, $entries),
	'state 1 c 1 day, state 2 d 2 days', 'the entries state the current retention');
is(sql(q{SELECT idem_register('idle') \gset}, 'DELETE FROM idem_consumer WHERE consumer_id > 1;', $entries),
	'state 1 c 1 day, removed 2 d 2 days', 'a removed consumer has an entry only if it left rows');

# Maintenance must not state a consumer that is being deleted.
my $session = $node->background_psql('postgres');
sql(empty_sql(), q{INSERT INTO idem_consumer (name, owner) VALUES ('c', user), ('d', user);}, $claims);
$session->query_safe("BEGIN; $delete");
sql($maintain);
$session->query_safe('COMMIT');
is(sql($entries, $claims), "state 2 d\nclaimed|duplicate|", 'maintenance adds the entries that are missing');

# A load can bring an entry that differs from its consumer's row.  The longer retention wins.
foreach my $case (
	[ q{retention = '3 days'}, '3 days|f' ], [ q{retention = '1 day'}, '2 days|f' ], [ 'renew = true', '2 days|t' ],
	[ q{name = 'former'}, '2 days|f' ], [ q{kind = 'removed'}, '2 days|f' ],
	[ q{kind = 'removed', retention = '3 days', renew = true}, '2 days|f' ])
{
	my ($difference, $policy) = @$case;

	is( sql(empty_sql(), q{SELECT idem_register('c', '2 days') \gset}, "UPDATE idem_manifest SET $difference WHERE name = 'c';", $maintain,
			q{SELECT retention, renew FROM idem_consumer; SELECT kind, name, retention, renew FROM idem_manifest WHERE consumer_id = 1}),
		"$policy\nstate|c|$policy", "an entry with $difference");
}
is( sql(q{SET idem_inbox.retention = '90d';}, $maintain, q{SELECT justify_hours(retention) FROM idem_manifest WHERE relation = 'idem_ring'}),
	'90 days', "the database's entry follows its retention");

# Entries that say nothing about today's consumers
is(sql($start, q{INSERT INTO idem_manifest VALUES (0, 'former', 'idem_consumer', 1, 'e');}, $claims),
	'duplicate|duplicate|', 'an entry of an unknown kind is ignored');
is(sql($start, 'BEGIN; DROP TRIGGER idem_note_consumer ON idem_consumer;', $delete, $claims), 'claimed|duplicate|',
	'so are all entries without the trigger that maintains them');

# What must leave the entries alone
my $note = 'EXECUTE FUNCTION idem_note_consumer()';
foreach my $statement ('SELECT FROM idem_accept_load()',
	"CREATE TABLE copy (LIKE idem_consumer); CREATE TRIGGER t AFTER TRUNCATE ON copy $note; TRUNCATE copy",
	"CREATE TRIGGER t AFTER UPDATE ON idem_consumer $note; UPDATE idem_consumer SET lease = '1 s'")
{
	is(sql($start, "BEGIN; $statement;", $entries), 'state 1 c, state 2 d', $statement);
}

sql(empty_sql());
$session->query_safe('BEGIN; LOCK idem_generation_1');
my $second = $node->background_psql('postgres');
$second->query_until(qr/started/, "\\echo started\nSELECT idem_load_warning() IS NULL;\n");
IdemTest::poll($node, 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
$session->query_safe(q{SELECT idem_register('c'), idem_claim('m', 'c'); COMMIT});
is($second->query_safe(''), 't', 'the first claim is not taken for a load without consumers');
$second->quit;

sql(empty_sql(), q{SELECT idem_register('c')});
$session->query_safe('BEGIN; LOCK idem_manifest IN SHARE MODE');
like(($node->psql('postgres', q{SET lock_timeout = '10ms'; TRUNCATE idem_consumer}))[2],
	qr/lock timeout/, 'TRUNCATE respects a lock on the manifest');
$session->query_safe('COMMIT');

# Maintenance goes on without waiting.  The removed consumer makes it look for rows in every table.
foreach my $lock ('REINDEX INDEX idem_consumer_pkey', 'ALTER INDEX idem_manifest_id SET TABLESPACE pg_default',
	'LOCK idem_stream', 'LOCK idem_wakeup')
{
	sql($start, q{SELECT idem_claim_position('s', 1, 'e', after => -1); DELETE FROM idem_consumer WHERE name = 'e'; SELECT idem_age('30 days')});
	$session->query_safe("BEGIN; $lock");
	is(sql(q{SET lock_timeout = '1s';}, $maintain x 3, q{SELECT idem_seen('m', 'c')}), 'f', "records expire during $lock");
	$session->query_safe('COMMIT');
}

# It locks the sequence only to advance it, and only while nobody uses it.
my $sequence = 'idem_consumer_consumer_id_seq';
$session->query_safe('BEGIN; SELECT idem_maintain()');
is(sql("SET lock_timeout = '1s'; SELECT nextval('$sequence')"), 4, 'a step does not hold up a new consumer');
$session->query_safe("COMMIT; BEGIN; SELECT nextval('$sequence')");
is(sql(q{INSERT INTO idem_consumer (consumer_id, name, owner) VALUES (50, 'f', user);}, $maintain, "SELECT last_value FROM $sequence"),
	5, 'the sequence stays while it is in use');
$session->query_safe('COMMIT');
is(sql($maintain, "SELECT last_value FROM $sequence"), 50, 'and catches up afterwards');

# Only the session that registered a consumer can have cached it.
foreach my $undo ('ROLLBACK TO s; COMMIT', 'ROLLBACK', q{PREPARE TRANSACTION 'p'; ROLLBACK PREPARED 'p'})
{
	my $savepoint = $undo =~ /TO s/ ? 'SAVEPOINT s;' : '';

	is( sql(empty_sql(), qq{BEGIN; $savepoint SELECT idem_register('c'), idem_claim('m', 'c') \\gset}, "$undo;",
			q{SELECT idem_claim('m', 'c'); SELECT count(*) FROM idem_consumer}),
		"claimed\n1", "a registration is forgotten after $undo");
}

# How many rows of the two tables a call reads.
sub rows_read
{
	my ($call) = @_;
	my $read = q{
		SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables
		WHERE relname IN ('idem_consumer', 'idem_manifest');};
	my @lines = split /\n/, $session->query_safe("BEGIN; $read $call; $read COMMIT");

	return $lines[-1] - $lines[0];
}

my %cost;
sql(empty_sql());
foreach my $n (10, 1000)
{
	sql("SELECT count(idem_register('$n-' || i)) FROM generate_series(1, $n) i");
	$cost{$n} = [ map { rows_read("SELECT $_") } "idem_register('new-$n', '1 year')", "idem_claim('m', '$n-1')" ];
}
is_deeply($cost{1000}, $cost{10}, 'registration and a first claim read as much with 1,000 consumers as with 10');
cmp_ok($cost{10}[1], '>', 0, 'which is not nothing');
sql(q{SELECT idem_register('tenant', lease => '1 min'), idem_claim('m', 'automatic'), idem_register('10-1')});
is(rows_read(q{SELECT idem_claim('n', '1000-1')}), 0, "a registration leaves other sessions' caches alone");
$session->query_safe('BEGIN; REINDEX INDEX idem_consumer_pkey');
is(sql(q{SET lock_timeout = '1s'; SELECT idem_maintain() IS NOT NULL}), 't', 'maintenance needs no index to read them all');
$session->quit;

# A scan with keys counts only the rows that match them, so the scans are counted too.
my $scans = q{SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relname = 'idem_manifest'};
is(sql("BEGIN; SELECT FROM idem_seen('m', '1000-2'); $scans"), 0, 'a lookup reads a large manifest through its indexes');
sql($start);
is(sql("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM idem_seen('m', 'c'); $scans"),
	0, 'and a small one too, if a scan would take a predicate lock on all of it');

# Without its own indexes, a lookup is not misled by the user's.  Each of these lacks an entry, or cannot find it.
sql(outcome_function(), empty_sql(), q{
	SELECT count(idem_register(initial || i)) FROM unnest('{a,B,c,D}'::text[]) initial, generate_series(1, 100) i;
	SELECT count(idem_claim('m', name)) FROM idem_consumer;
	ALTER TABLE idem_consumer DISABLE TRIGGER idem_note_consumer;
	DELETE FROM idem_consumer;
	DROP INDEX idem_manifest_id, idem_manifest_name});
my $columns = 'relation COLLATE "C", name COLLATE "C"';
my $icu = 'relation COLLATE "C", name COLLATE "und-x-icu"';
foreach my $index ("USING brin ($columns)", "($columns) WHERE false", '(relation COLLATE "C") INCLUDE (name)',
	'(kind COLLATE "C", name COLLATE "C")',
	"($columns) WHERE false; UPDATE pg_index SET indpred = NULL, indisvalid = false WHERE indexrelid = 'other'::regclass",
	sql(q{SELECT count(*) FROM pg_collation WHERE collname = 'und-x-icu'}) ? "($icu)" : ())
{
	sql("CREATE INDEX other ON idem_manifest $index");
	is(sql(q{SELECT DISTINCT outcome(format('idem_seen(1, %L)', name)) FROM idem_manifest WHERE name ~ '0$'; DROP INDEX other}),
		'55000', "each missing consumer is refused with an index $index");
}

$node->stop;
done_testing();
