# Unsent messages in both editions: prepared transactions, crashes, standbys,
# dumps, logical replication, and a backlog in a table analyzed while empty.
#
# Subject: outbox
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my @editions = qw(extension portable);
my $node = IdemTest::new_node(
	'main',
	extension => 0,
	init      => { allows_streaming => 'logical' },
	conf      => [ 'max_prepared_transactions = 2', 'autovacuum = off', 'log_statement = none' ]);

sub sql
{
	my ($database, $query) = @_;

	return $node->safe_psql($database, $query);
}

sub create_inbox
{
	my ($database, $edition) = @_;

	sql('postgres', "CREATE DATABASE $database");
	return $edition eq 'portable'
	  ? IdemPortable::install($node, $database)
	  : sql($database, 'CREATE EXTENSION idem_inbox');
}

sub handle
{
	my ($id) = @_;

	return qq{DO \$\$BEGIN
		PERFORM idem_claim('$id', 'c'), idem_send('one', '\\x00ff', '{"a": 1}'), idem_send('two', '');
		END\$\$;};
}

sub unsent
{
	my ($database, $id) = @_;

	return sql($database, "SELECT string_agg(destination, ' ') FROM idem_unsent_ready('$id', 'c')");
}

my $everything = q{SELECT id, destination, body, headers, message_id, stored_at FROM idem_outbox ORDER BY stored_at};

foreach my $edition (@editions)
{
	create_inbox($edition, $edition);
	sql($edition, q{SELECT idem_register('c')});
	is( sql($edition, 'BEGIN;' . handle($edition) . "PREPARE TRANSACTION '$edition'; SELECT * FROM idem_unsent_take('c', 100, '0')"),
		'', "$edition: a prepared transaction's messages are not returned");
}
$node->stop('immediate');
$node->start;
sql($_, "COMMIT PREPARED '$_'") foreach @editions;

foreach my $edition (@editions)
{
	is(unsent($edition, $edition), 'one two', "$edition: they are once it commits, after a crash");
	sql($edition, 'BEGIN;' . handle('undone') . q{PREPARE TRANSACTION 'undone'; ROLLBACK PREPARED 'undone'});
	is(unsent($edition, 'undone'), '', "$edition: and never if it rolls back");

	my $stored = sql($edition, $everything);
	my $dump = $node->basedir . "/$edition.sql";
	PostgreSQL::Test::Utils::system_or_bail('pg_dump', '-f', $dump, '-d', $node->connstr($edition));
	sql('postgres', "CREATE DATABASE restored_$edition");
	sql("restored_$edition", slurp_file($dump));
	is(sql("restored_$edition", $everything), $stored, "$edition: a dump keeps them");

	# Within one server, a subscription cannot create its own slot.
	my $source = $node->connstr($edition) =~ s/'/''/gr;
	create_inbox("subscriber_$edition", $edition);
	sql($edition, 'CREATE PUBLICATION p FOR TABLE idem_consumer, idem_outbox');
	sql($edition, "SELECT pg_create_logical_replication_slot('$edition', 'pgoutput')");
	sql("subscriber_$edition",
		"CREATE SUBSCRIPTION $edition CONNECTION '$source' PUBLICATION p WITH (create_slot = false)");
	$node->wait_for_subscription_sync($node, $edition, "subscriber_$edition");
	sql($edition, handle('later') . "SELECT idem_sent(ARRAY(SELECT id FROM idem_unsent_ready('$edition', 'c')))");
	$node->poll_query_until("subscriber_$edition",
		q{SELECT string_agg(message_id, ' ') = 'later later' FROM idem_outbox})
	  or die 'timed out waiting for the subscriber';
	is(sql("subscriber_$edition", $everything), sql($edition, $everything), "$edition: a subscriber follows");
	sql("subscriber_$edition", "DROP SUBSCRIPTION $edition");

	sql($edition, q{SELECT idem_age('1 year'); SELECT idem_maintain();} x 20);
	is(sql($edition, q{SELECT idem_seen('later', 'c')}) . ' ' . unsent($edition, 'later'),
		'f one two', "$edition: they outlive their record");

	# The plans are made, and cached, while the table is empty.
	my $cycle = join '',
	  map { handle("n$_") . "SELECT idem_sent(ARRAY(SELECT id FROM idem_unsent_ready('n$_', 'c'))) \\gset\n" } 1 .. 7;
	my $sweep = q{SELECT idem_sent(ARRAY(SELECT id FROM idem_unsent_take('c', 2, '0'))) \gset} . "\n";
	my $rows_read = q{SELECT pg_stat_get_xact_tuples_returned('idem_outbox'::regclass) +
							 pg_stat_get_xact_tuples_fetched('idem_outbox'::regclass) +
							 sum(pg_stat_get_xact_tuples_returned(indexrelid))
					  FROM pg_index WHERE indrelid = 'idem_outbox'::regclass};
	my ($before, $after) = split /\n/, sql(
		$edition, qq{
		TRUNCATE idem_outbox; VACUUM ANALYZE idem_outbox; $cycle} . $sweep x 7 . qq{
		INSERT INTO idem_outbox
		SELECT now(), gen_random_uuid(), consumer_id, 'b' || i, 'd', NULL, '' FROM idem_consumer, generate_series(1, 3000) i;
		BEGIN; $rows_read; $sweep SELECT count(*) FROM idem_unsent_ready('b9', 'c') \\gset
		} . handle('released') . qq{SELECT idem_release('released', 'c') \\gset
		$rows_read; COMMIT});
	cmp_ok($after - $before, '<', 100, "$edition: no call reads the backlog");
}

# Nothing may be published that a failover could undo.
$node->append_conf('postgresql.conf', q{synchronous_standby_names = 'absent'});
$node->restart;

# Runs a query until it waits for the standby, cancels it, and returns its messages.
sub cancel_waiting
{
	my ($database, $query) = @_;
	my $session = $node->background_psql($database, on_error_stop => 0);
	my $waiting = q{FROM pg_stat_activity WHERE wait_event = 'SyncRep'};

	$session->query_until(qr/started/, "SET synchronous_commit = off;\n\\echo started\n$query\n");
	IdemTest::poll($node, "SELECT count(*) = 1 $waiting");
	sql('postgres', "SELECT pg_cancel_backend(pid) $waiting");
	$session->query('');
	my $messages = $session->{stderr};
	$session->quit;
	return $messages;
}

like(cancel_waiting($_, handle('delayed')), qr/committed locally/, "$_: sending makes the commit synchronous")
  foreach @editions;
like(cancel_waiting('extension', q{SELECT * FROM idem_unsent_ready('delayed', 'c');}),
	qr/ERROR:  canceling statement/, 'idem_unsent_ready() waits for the standby');
$node->append_conf('postgresql.conf', q{synchronous_standby_names = ''});
$node->restart;
is(unsent('extension', 'delayed'), 'one two', 'and returns the messages when it need not wait');

my (undef, undef, $error) = $node->psql('extension', q{
	DROP INDEX idem_outbox_age;
	CREATE TABLE other (consumer_id int, stored_at timestamptz);
	CREATE INDEX idem_outbox_age ON other (consumer_id, stored_at);
	SELECT * FROM idem_unsent_ready('s@1', 'c')});
like($error, qr/HINT: .* CREATE INDEX idem_outbox_age ON public.idem_outbox /,
	"another table's index does not replace a dropped one");

$node->stop;
done_testing();
