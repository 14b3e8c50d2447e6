# Ordering keys under concurrency, behind backlogs and in copies of the database, in both editions.
#
# Subject: outbox
# Depth: full
# Tags: no-coverage

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, init => { allows_streaming => 'logical' },
	conf => [ 'log_statement = none', 'autovacuum = off', 'shared_buffers = 64MB',
		'wal_retrieve_retry_interval = 10ms', 'max_connections = 20' ]);
my $publish = q{SELECT encode(body, 'escape') FROM idem_unsent_lease('c') WHERE idem_sent(ARRAY[id]) = 1;};

sub install
{
	my ($edition, $database) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, $edition eq 'portable' ? IdemPortable::script() : 'CREATE EXTENSION idem_inbox');
	return;
}

sub enqueue
{
	my ($count, $destination, $key, $headers) = @_;

	return sprintf q{SELECT count(idem_enqueue_text('c', %s, n::text, %s, %s)) FROM generate_series(1, %d) n \gset
		}, $destination, $headers // 'NULL', $key, $count;
}

sub check_copies
{
	my ($edition) = @_;
	my ($restored, $subscriber) = ("${edition}_restored", "${edition}_subscriber");
	my $source = $node->connstr($edition);
	my $places = 'SELECT id, place FROM idem_outbox ORDER BY id';

	install($edition, $subscriber);
	$node->safe_psql($edition, enqueue(2, "'q'", "'k'") . q{
		CREATE PUBLICATION move FOR ALL TABLES;
		SELECT pg_create_logical_replication_slot('move', 'pgoutput')});
	$node->safe_psql($subscriber,
		"CREATE SUBSCRIPTION move CONNECTION \$\$$source\$\$ PUBLICATION move WITH (create_slot = false)");
	$node->wait_for_subscription_sync($node, 'move', $subscriber);
	$node->safe_psql($edition, q{SELECT idem_enqueue('c', 'q', '3', NULL, 'k');} . $publish);
	$node->wait_for_catchup('move');
	$node->safe_psql($subscriber, 'DROP SUBSCRIPTION move');
	$node->safe_psql($edition, "DROP PUBLICATION move; CREATE DATABASE $restored");
	$node->safe_psql($restored, (run_command([ 'pg_dump', $source ]))[0]);

	foreach my $copy ($restored, $subscriber)
	{
		is($node->safe_psql($copy, $places), $node->safe_psql($edition, $places), "$copy: the places are kept");
		$node->safe_psql($copy, q{SELECT idem_enqueue('c', 'q', '4', NULL, 'k')});
		is($node->safe_psql($copy, $publish x 3), "2\n3\n4", "$copy: a new message comes last");
	}
	return;
}

# Senders send before they write.  Relays of both kinds fail and give leases back.
sub check_order
{
	my ($edition) = @_;

	$node->safe_psql($edition, q{
		SELECT idem_reset();
		CREATE TABLE account AS SELECT n AS key, 0 AS version FROM generate_series(1, 5) n;
		CREATE TABLE written (id uuid, key int, version int);
		CREATE TABLE arrived (n serial, id uuid);
		CREATE PROCEDURE send(k int) LANGUAGE plpgsql AS $$
		DECLARE
			id uuid := idem_enqueue('c', 'q', '', NULL, k::text);
		BEGIN
			PERFORM pg_sleep(random() / 500);
			WITH u AS (UPDATE account SET version = version + 1 WHERE key = k RETURNING *)
			INSERT INTO written SELECT id, * FROM u;
		END $$;
		CREATE PROCEDURE relay(luck int) LANGUAGE plpgsql AS $$
		DECLARE
			ids uuid[];
			tries int[];
		BEGIN
			IF luck < 3 THEN
				SELECT array_agg(id) INTO ids FROM idem_unsent_take('c', 3, lease => '1 day');
			ELSE
				SELECT array_agg(id), array_agg(try) INTO ids, tries FROM idem_unsent_lease('c', 3, lease => '1 day');
			END IF;
			COMMIT;
			FOR i IN REVERSE coalesce(cardinality(ids), 0) .. 1 LOOP
				CASE luck
					WHEN 3 THEN PERFORM idem_unsent_report('c', ids[i], tries[i], 'refused', after => '0');
					WHEN 4 THEN PERFORM idem_unsent_release('c', ids[i:i], tries[i:i]);
					ELSE INSERT INTO arrived (id) SELECT ids[i] WHERE idem_sent(ids[i:i]) IS NOT NULL;
				END CASE;
				COMMIT;
			END LOOP;
		END $$});
	$node->pgbench("--no-vacuum --client=8 --transactions=250 --random-seed=1", 0, [qr/processed: 2000/], [],
		"$edition: senders and relays run",
		{   "168_send_$edition" => "\\set k random(1, 5)\nCALL send(:k)",
			"168_relay_$edition" => "\\set luck random(1, 10)\nCALL relay(:luck)" }, $edition);
	$node->safe_psql($edition, q{SELECT 'CALL relay(10)' FROM idem_outbox \gexec});
	is( $node->safe_psql($edition, q{
			SELECT count(*) > 500, count(*) FILTER (WHERE n IS NULL OR rank <> version)
			FROM (SELECT *, rank() OVER (PARTITION BY key ORDER BY n) FROM written LEFT JOIN arrived USING (id)) m}),
		't|0', "$edition: each message arrives once, in the order of the writes");
	return;
}

# The session makes its plans while the table is empty, as a relay does.
sub check_backlog
{
	my ($edition, $name, $backlog, $arguments) = @_;
	my $relay = "SELECT idem_sent(array_agg(id)) FROM idem_unsent_lease('c', $arguments)";
	my $round = enqueue(10, "'events'", 'nullif(n % 2 * n, 0)::text') . "EXPLAIN (ANALYZE, BUFFERS, FORMAT YAML) $relay;";
	my $output = $node->safe_psql($edition,
		'TRUNCATE idem_outbox; VACUUM idem_outbox;' . ($round x 8) . $backlog . ($round x 2));
	my @buffers = $output =~ /^- Plan:.*?Shared Hit Blocks: (\d+)/gms;

	# The indexes have grown by a level or two.
	cmp_ok($buffers[-1], '<', 3 * $buffers[-3], "$edition: a lease does not read $name");
	note "@buffers";
	return;
}

foreach my $edition (qw(extension portable))
{
	install($edition, $edition);
	check_copies($edition);
	check_order($edition);
	is( $node->safe_psql($edition, 'BEGIN ISOLATION LEVEL SERIALIZABLE;' . enqueue(3, "'q'", "'k'") . q{
			SET CONSTRAINTS ALL IMMEDIATE;
			SELECT count(*) FROM pg_locks WHERE mode = 'SIReadLock' AND relation::regclass::text ~ 'outbox';
			SELECT count(DISTINCT place) FROM idem_outbox}),
		"0\n3", "$edition: numbering takes no predicate locks");

	# Wide rows make the backlog many pages long.
	my $wide = q{jsonb_build_object('padding', repeat('x', 1500))};
	my $hold = q{SELECT count(*) FROM idem_unsent_lease('c', 10000, lease => '1 day');};
	check_backlog($edition, 'held messages', enqueue(6000, "'events'", "'k'", $wide) . $hold, '100');
	check_backlog($edition, 'excluded messages', enqueue(6000, "'mail'", 'NULL', $wide), q{excluded => '{mail}'});
	check_backlog($edition, 'other destinations', enqueue(6000, "'mail' || n", 'NULL', $wide), q{destinations => '{events}'});
	check_backlog($edition, 'effects',
		enqueue(6000, "'events'", 'NULL', $wide . q{ || '{"$idem_send": {"idempotency_key": "i"}}'}), '100');
}

$node->stop;
done_testing();
