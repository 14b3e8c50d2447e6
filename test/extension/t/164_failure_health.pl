# In both editions, idem_health() reports what keeps consumers from storing and retrying
# failures, and the grants that a dump of an older version lacks.  Its hints repair both.
#
# Subject: letter health
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'autovacuum = off', 'log_statement = none',
	'max_prepared_transactions = 1' ]);
$node->safe_psql('postgres', q{
	CREATE DATABASE portable;
	CREATE ROLE migrator; CREATE ROLE app; CREATE ROLE ops; CREATE ROLE backup LOGIN; CREATE ROLE watcher});
IdemPortable::install($node, 'portable');

# Returns "status: detail" and the hint, as a monitor sees them.
sub health
{
	my ($database, $check) = @_;

	return split /\|/, $node->safe_psql($database, qq{
		SET ROLE watcher; SELECT status || ': ' || detail, hint FROM idem_health() h WHERE h.check = '$check'});
}

sub can_fail
{
	my ($database) = @_;

	return !$node->psql($database, q{SET ROLE app; BEGIN; SELECT idem_fail('m', 'c', 'bug', 'x'); ROLLBACK});
}

my %refusals = (
	'another owner' => [ q{SELECT format('ALTER TABLE %I OWNER TO migrator', tablename)
						   FROM pg_tables WHERE schemaname = 'public' \gexec} ],
	'another owner of one table' => ['ALTER TABLE idem_letter OWNER TO migrator'],
	'a constraint' => [ 'ALTER TABLE idem_letter ADD CONSTRAINT never CHECK (false)',
		'ALTER TABLE idem_letter DROP CONSTRAINT never' ],
	'a required column' => [ 'ALTER TABLE idem_letter ADD tenant int NOT NULL', 'ALTER TABLE idem_letter DROP tenant' ],
	'a failing trigger' => [ q{
		CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no audit table''; END';
		CREATE TRIGGER audit AFTER INSERT ON idem_letter FOR EACH ROW EXECUTE FUNCTION audit()},
		'DROP FUNCTION audit CASCADE' ]);

foreach my $database (qw(postgres portable))
{
	$node->safe_psql($database, q{
		SELECT idem_grant('app', 'consumer'), idem_grant('watcher', 'monitor'), idem_register('c', owner => 'app')});
	is( $node->safe_psql($database, q{
			BEGIN; SELECT status FROM idem_health() WHERE "check" = 'retries'; SELECT pg_current_xact_id_if_assigned() IS NULL}),
		"ok\nt", "$database: the check writes nothing");

	foreach my $cause (sort keys %refusals)
	{
		my ($damage, $repair) = @{ $refusals{$cause} };

		$node->safe_psql($database, $damage);
		my ($finding, $hint) = health($database, 'retries');
		ok(!can_fail($database), "$database: with $cause, idem_fail() is refused");
		like($finding, qr/^error: Consumers cannot store or retry/, 'and health says so');
		$node->safe_psql($database, "$hint\n" . ($repair // ''));
		ok(can_fail($database) && (health($database, 'retries'))[0] =~ /^ok/, 'until that is repaired');
	}

	foreach my $conflict (qw(serialization_failure deadlock_detected))
	{
		$node->safe_psql($database, qq{
			CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE $conflict; END';
			CREATE TRIGGER conflict AFTER INSERT ON idem_letter EXECUTE FUNCTION conflict()});
		like((health($database, 'retries'))[0], qr/^ok/, "$database: $conflict is no finding");
		$node->safe_psql($database, 'DROP FUNCTION conflict CASCADE');
	}

	# Write skew dooms the transaction that commits second.
	$node->safe_psql($database, 'CREATE TABLE skew ()');
	my $skew = 'BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE skew; INSERT INTO skew DEFAULT VALUES';
	my $doomed = $node->background_psql($database, on_error_stop => 0);
	$doomed->query_safe($skew);
	$node->safe_psql($database, "$skew; COMMIT");
	is(scalar $doomed->query("SELECT detail FROM idem_health() WHERE status = 'error';\n\\echo :SQLSTATE"),
		'40001', "$database: a doomed transaction gets its error, not findings");
	$doomed->quit;

	$node->safe_psql($database, 'ALTER TABLE idem_letter ADD CONSTRAINT harmless CHECK (failures >= 0)');
	like((health($database, 'retries'))[0], qr/^ok: Messages to be retried: 0/, "$database: a harmless constraint is none");
	is($node->safe_psql($database, 'SELECT count(*) FROM idem_letter'), 0, 'and the try leaves nothing');

	# Bodies this large and random are stored out of line, where reads are counted.
	$node->safe_psql($database, q{
		SELECT idem_fail(1, 'c', 'timeout', body, NULL, fingerprint), idem_receive(2, 'c', body, NULL, fingerprint)
		FROM (SELECT string_agg(sha256(n::text::bytea), '') FROM generate_series(1, 2000) n) b(body),
			 unnest('{\\\\x01,\\\\x02}'::bytea[]) fingerprint});
	my $read = q{
		SELECT sum(pg_stat_get_xact_blocks_fetched(reltoastrelid)) FROM pg_class
		WHERE relname IN ('idem_letter', 'idem_quarantine')};
	is($node->safe_psql($database, "BEGIN; CREATE TEMP TABLE result AS $_; $read"), 0, "$database: no body is read by $_")
	  foreach 'SELECT * FROM idem_health()', 'SELECT state, count(*), max(age) FROM idem_attention GROUP BY 1',
	  'TABLE idem_causes', 'TABLE idem_backlog', 'TABLE idem_failing_consumers';
	cmp_ok($node->safe_psql($database, "BEGIN; SELECT count(payload) FROM idem_attention \\gset\n$read"),
		'>', 0, 'but by a query that asks for it');

	$node->safe_psql($database, q{
		SELECT idem_grant('ops', 'operator'), idem_grant('backup', 'backup');
		REVOKE ALL ON FUNCTION idem_receive FROM app; REVOKE ALL ON FUNCTION idem_correct FROM ops;
		REVOKE ALL ON idem_outbox FROM backup});
	my ($finding, $hint) = health($database, 'privileges');
	like($finding, qr/^warning: .*app lacks idem_receive,.*backup lacks idem_outbox,.*ops lacks idem_correct,/s,
		"$database: each role is named with what it lacks");
	$node->safe_psql($database, $hint);
	like((health($database, 'privileges'))[0], qr/^ok/, 'and the hint grants it');
}

# The holders are ended from the oldest on, and health names each in turn.
foreach my $database (qw(postgres portable))
{
	my ($reader, $writer) = map { $node->background_psql($_) } $database, 'template1';
	my $reader_pid = $reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_backend_pid()');
	my $detail = sub { return (health($database, 'retries'))[0] };

	$node->safe_psql($database, q{SELECT count(idem_receive(n, 'busy', 'x')) FROM generate_series(1, 4000) n});
	my $writer_pid = $writer->query_safe('BEGIN; SELECT pg_backend_pid() FROM pg_current_xact_id()');
	$node->safe_psql($database, q{BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'left'});
	unlike($detail->(), qr/snapshot/, "$database: a snapshot that does no harm is not named");

	$node->safe_psql($database, q{
		DO $$ BEGIN
			PERFORM idem_claim_retry(message_id, 'busy') FROM idem_retry_take('busy', 4000);
			FOR n IN 1 .. 1000 LOOP
				PERFORM pg_current_xact_id();
				COMMIT;
			END LOOP;
		END $$;
		SELECT pg_stat_force_next_flush()});
	like($detail->(), qr/^ok: .*old snapshot: process $reader_pid of/, 'one that keeps many rows is');
	$reader->query_safe('COMMIT');
	like($detail->(), qr/old snapshot: process $writer_pid of/, 'as is a writer in any database');
	$writer->query_safe('COMMIT');
	like($detail->(), qr/old snapshot: prepared transaction "left"/, 'and a prepared transaction');
	$node->safe_psql($database, q{COMMIT PREPARED 'left'});
	unlike($detail->(), qr/snapshot/, 'until all have ended');
	$_->quit foreach $reader, $writer;
}

$node->stop;
done_testing();
