# Registering a consumer: who owns it, and how long its first claim waits.
#
# Subject: consumer
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', init => { extra => ['--encoding=UTF8'] },
	conf => [ 'autovacuum = off', 'max_prepared_transactions = 1' ]);

# Returns the output, followed by any messages.
sub run_as
{
	my ($role, $query) = @_;
	my (undef, $out, $err) = $node->psql('postgres', $query,
		extra_params => [ '-U', $role, '-v', 'VERBOSITY=verbose' ]);

	return $out . $err;
}

sub owner_of
{
	my ($consumer) = @_;

	return $node->safe_psql('postgres',
		"SELECT owner FROM idem_consumer WHERE name = '$consumer'");
}

$node->safe_psql('postgres', <<'SQL');
CREATE ROLE admin LOGIN SUPERUSER;
CREATE ROLE "Order service";
CREATE ROLE monday LOGIN IN ROLE "Order service";
CREATE ROLE tuesday LOGIN IN ROLE "Order service";
GRANT EXECUTE ON FUNCTION idem_claim, idem_register TO "Order service";
SQL

# A new consumer's number is checked against the rows of every table.
my $holder = $node->background_psql('postgres');
foreach my $table ('idem_generation_3', 'idem_record', 'idem_history_segment', 'idem_quarantine', 'idem_stream')
{
	$holder->query_safe("BEGIN; LOCK $table");
	is(run_as('admin', q{SET lock_timeout = '1s'; SELECT idem_claim('m', 'first', max_wait => '0')}),
		'busy', "max_wait applies to the first consumer while $table is locked");
	$holder->query_safe('ROLLBACK');
}
is(run_as('admin', q{SELECT idem_claim('m', 'first', max_wait => '1 hour')}),
	'claimed', 'the first consumer is registered once the tables are free');

# Rotating credentials
run_as('monday', q{SELECT idem_claim('m', 'personal')});
like(
	run_as('tuesday', q{SELECT idem_claim('m', 'personal')}),
	qr/42501.*HINT: .*idem_inbox\.consumer_owner/s,
	'by default the next login role is refused, and told about the setting');

$node->safe_psql('postgres',
	q{ALTER DATABASE postgres SET idem_inbox.consumer_owner = 'Order service'});
run_as('monday', q{SELECT idem_claim('m', 'shared'), idem_register('registered')});
run_as('admin', q{BEGIN; LOCK idem_consumer; SELECT idem_claim('m', 'without worker'); COMMIT});
is(owner_of($_), 'Order service', "the setting names the owner: $_")
  foreach 'shared', 'registered', 'without worker';
run_as('monday', q{SELECT idem_register('personal', lease => '1 min')});
is(owner_of('personal'), 'monday', 'an existing consumer keeps its owner');

$node->safe_psql('postgres', 'DROP ROLE monday');
is(run_as('tuesday', q{SELECT idem_claim('m', 'shared')}),
	'duplicate', 'the next login role takes over');
like(
	run_as('tuesday', q{SELECT idem_claim('m', 'personal')}),
	qr/42501.*HINT: .*idem_inbox\.consumer_owner/s,
	'the hint also names the setting once the owner is dropped');

foreach my $call (q{idem_claim('m', 'refused')}, q{idem_register('refused')})
{
	like(run_as('tuesday', "SET idem_inbox.consumer_owner = admin; SELECT $call"),
		qr/42501: must be member of role "admin"/, "$call requires membership");
	like(
		run_as('tuesday', "SET idem_inbox.consumer_owner = nobody; SELECT $call"),
		qr/42704: role "nobody" does not exist.*consumer_owner/s,
		"$call requires an existing role");
}
is(owner_of('refused'), '', 'a refused call registers nothing');
run_as('tuesday',
	q{SET idem_inbox.consumer_owner = nobody; SELECT idem_register('explicit', owner => 'tuesday')});
is(owner_of('explicit'), 'tuesday', 'the owner argument overrides the setting');

# Logical replication leaves the sequence behind, so a number can come up again.
is(run_as('admin', <<'SQL'), "claimed\nclaimed", "a new consumer does not inherit a deleted one's positions");
SELECT idem_claim_position('s', 1, 'deleted', after => -1);
DELETE FROM idem_consumer WHERE name = 'deleted'
RETURNING setval('idem_consumer_consumer_id_seq', consumer_id, false) \gset
SELECT idem_claim_position('s', 1, 'successor', after => -1);
SQL

# max_wait.  A claim that joined a lock queue would run into lock_timeout.
foreach my $statement (
	'LOCK idem_consumer IN SHARE MODE',
	'LOCK idem_consumer',
	'ALTER SEQUENCE idem_consumer_consumer_id_seq CACHE 1',
	'REINDEX INDEX idem_consumer_name_key',
	'REINDEX INDEX idem_consumer_pkey',
	'LOCK idem_generation_3',
	'LOCK idem_record',
	'LOCK idem_history_segment',
	'LOCK idem_stream',
	'LOCK idem_manifest',
	'LOCK idem_quarantine')
{
	$holder->query_safe("BEGIN; $statement");
	is(run_as('admin', <<'SQL'), "busy\nbusy\nbusy", "max_wait applies during $statement");
SET lock_timeout = '1s';
SELECT idem_claim('m', 'new', max_wait => '0');
SELECT outcome FROM idem_begin('m', 'new', max_wait => '10 ms');
SELECT outcome FROM idem_claim_many(ARRAY['m'], 'new', max_wait => '10 ms');
SQL
	$holder->query_safe('ROLLBACK');
}

$holder->query_safe('BEGIN; LOCK idem_consumer IN SHARE MODE');
is(run_as('admin', q{SELECT idem_claim('n', 'shared', max_wait => '0')}),
	'claimed', 'a registered consumer is not affected');
like(run_as('admin', q{SET lock_timeout = '10ms'; SET statement_timeout = '10s'; SELECT idem_claim('m', 'new')}),
	qr/55P03/, 'without max_wait, lock_timeout applies');
my $waiter = $node->background_psql('postgres');
$waiter->query_until(qr/started/,
	"BEGIN;\n\\echo started\nSELECT idem_claim('m', 'new', max_wait => '1 hour');\n");
IdemTest::poll($node, q{
	SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'client backend' AND wait_event_type IN ('Extension', 'Lock')});
$holder->query_safe('ROLLBACK');
is($waiter->query_safe(''), 'claimed', 'the claim proceeds when the lock is released');
is(run_as('admin', 'BEGIN; LOCK idem_consumer, idem_quarantine NOWAIT'),
	'', 'and keeps none of the locks it took to register');

$waiter->query_safe(q{SELECT idem_claim('n', 'new'); COMMIT});
$holder->query_safe('BEGIN; LOCK idem_stream');
is(run_as('admin', q{SELECT idem_claim('o', 'new', max_wait => '0')}), 'claimed', 'a lookup needs only the tables of the consumers');
$holder->query_safe('ROLLBACK');

# It needs none while the session knows the consumer, which it forgets only when a registration is undone.
my $claim = q{SELECT idem_claim(gen_random_uuid(), 'new', max_wait => '0');};
foreach my $statements (
	"SELECT idem_register('committed'); $claim BEGIN; ROLLBACK",
	"$claim BEGIN; SAVEPOINT s; ROLLBACK TO s; COMMIT",
	"BEGIN; SELECT idem_register('kept'); $claim SAVEPOINT s; COMMIT",
	"BEGIN; SELECT idem_register('undone'); ROLLBACK; BEGIN; $claim ROLLBACK",
	"BEGIN; SELECT idem_register('undone'); PREPARE TRANSACTION 'p'; BEGIN; $claim ROLLBACK; ROLLBACK PREPARED 'p'")
{
	$waiter->query_safe($statements);
	$holder->query_safe('BEGIN; LOCK idem_consumer');
	is($waiter->query_safe($claim), 'claimed', "after $statements");
	$holder->query_safe('ROLLBACK');
}

$holder->query_safe('BEGIN; ALTER INDEX idem_record_unfinished SET TABLESPACE pg_default');
is(run_as('admin', "SET lock_timeout = '1s'; $claim"), 'claimed', 'nor does a claim need the index of the attempts');
$_->quit foreach $holder, $waiter;

# Each registrar hangs until its timeout, and they run one at a time.
$node->safe_psql('postgres', <<'SQL');
CREATE FUNCTION hang(name text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
	PERFORM pg_sleep(600) WHERE current_setting('application_name') LIKE 'idem_inbox registrar%' AND name ~ '^c';
	RETURN name;
END $$;
CREATE INDEX ON idem_consumer (hang(name));
CREATE TABLE outcome (outcome idem_outcome);
SQL
$node->pgbench('-n -c 8 -t 1', 0, [qr{processed: 8/8}], [qr/^$/], 'queued first claims',
	{ '140_queue' => q{INSERT INTO outcome SELECT idem_claim('m', 'c' || :client_id, max_wait => '0')} });
is($node->safe_psql('postgres', 'SELECT DISTINCT outcome FROM outcome ORDER BY 1'),
	"claimed\nbusy", 'the timeouts of stuck registrars do not add up');

# Stops a first claim at the head of that queue, and returns its process id.  It is there for only a second.
sub block_queue
{
	my ($session) = @_;
	my $pid = $session->query_safe('SELECT pg_backend_pid()');
	my $is_first = "EXISTS (SELECT FROM pg_locks WHERE pid = $pid AND locktype = 'object' AND mode = 'ExclusiveLock')";

	foreach my $try (1 .. 20)
	{
		$session->query_until(qr/started/, "\\echo started\nSELECT idem_claim('m', 'c try $try');\n");
		IdemTest::poll($node, "SELECT $is_first OR EXISTS (SELECT FROM idem_consumer WHERE name = 'c try $try')");
		kill 'STOP', $pid;
		return $pid if $node->safe_psql('postgres', "SELECT $is_first") eq 't';
		kill 'CONT', $pid;
	}
	die "could not stop a first claim\n";
}

my %queued = map { $_ => $node->background_psql('postgres') } qw(head patient registered unknown);
my $stopped = block_queue($queued{head});
$queued{$_}->query_until(qr/started/,
	"\\echo started\nSELECT idem_claim('m', 'late $_', max_wait => " . ($_ eq 'patient' ? 'NULL' : q{'0'}) . ");\n")
  foreach qw(patient registered unknown);
IdemTest::poll($node, q{SELECT count(*) = 3 FROM pg_locks WHERE waitstart < clock_timestamp() - interval '1.1 s'});
run_as('admin', q{SELECT idem_register('late registered')});
kill 'CONT', $stopped;
is(join(' ', map { $queued{$_}->query_safe('') } qw(patient registered unknown)),
	'claimed claimed busy', 'after a long time in the queue, a claim gives up only if it has max_wait and no consumer');
is(owner_of('late unknown'), '', 'and then does not wait for a registrar');
$_->quit foreach values %queued;

SKIP:
{
	skip 'the server lacks ICU', 1 unless $node->safe_psql('postgres', q{SELECT count(*) FROM pg_collation WHERE collname = 'und-x-icu'});
	like(
		run_as('admin', q{
			CREATE COLLATION any_case (provider = icu, locale = '@colStrength=secondary', deterministic = false);
			CREATE UNIQUE INDEX any_case ON idem_consumer (name COLLATE any_case);
			SELECT idem_register('SHARED')}),
		qr/23505: .*"any_case"/, 'a unique index with another collation is a rule of its own');
}

$node->stop;
done_testing();
