# Stream positions under concurrency, in the counters, and across a crash, a
# dump and both kinds of replication.
#
# Subject: stream
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Cluster;
use Test::More;

my $node = IdemTest::new_node(
	'main',
	preload => 1,
	init => { allows_streaming => 'logical' },
	conf => ['idem_inbox.worker = off']);

sub query
{
	my ($sql, $database) = @_;

	return $node->safe_psql($database // 'postgres', $sql);
}

foreach my $database (qw(subscriber restored))
{
	query("CREATE DATABASE $database");
}
query(<<'SQL');
CREATE PUBLICATION positions FOR TABLE idem_consumer, idem_stream, idem_record;
SELECT pg_create_logical_replication_slot('positions', 'pgoutput');
SQL
my $connection = $node->connstr . ' dbname=postgres';
query(<<"SQL", 'subscriber');
CREATE EXTENSION idem_inbox;
CREATE SUBSCRIPTION positions CONNECTION '$connection' PUBLICATION positions
	WITH (create_slot = false, copy_data = false);
SQL

query(<<'SQL');
SELECT idem_register('c');
SELECT idem_claim_positions('s', '{1,2,3}', 'c', after => -1);
SELECT idem_claim_positions('s', '{2,3,4}', 'c');
BEGIN; SELECT idem_claim_position('s', 5, 'c', 4); ROLLBACK;
SELECT idem_claim_positions('s', '{6,7,8}', 'c', 5);
SQL
is(query(<<'SQL'), '4|2|1|3', 'each position is counted');
SELECT claimed, duplicate, rolled_back, out_of_order
FROM idem_stats JOIN idem_stream_stats USING (consumer)
SQL
is(query(q{SELECT times FROM idem_failures('s@5', 'c')}), 1, 'a rollback is a failure');
query(q{SELECT idem_dead_position('s', 5, 'c', 'poison'), idem_rewind('s', 0, 'c')});
is(query('TABLE idem_failing'), '', 'until the position is dead-lettered');

# Four consumers read the same streams, and one handler in ten fails.
query(<<'SQL');
CREATE TABLE work (id serial, stream int, n int);
CREATE PROCEDURE consume(max_wait interval) LANGUAGE plpgsql AS $$
DECLARE
	outcome idem_outcome;
BEGIN
	PERFORM setseed(0.5);
	FOR stream IN 1 .. 10 LOOP
		FOR n IN 1 .. 200 LOOP
			LOOP
				outcome := idem_claim_position(stream::text, n, 'c', CASE n WHEN 1 THEN -1 ELSE n - 1 END, max_wait);
				ASSERT outcome <> 'out_of_order';
				INSERT INTO work (stream, n) SELECT stream, n WHERE outcome = 'claimed';
				EXIT WHEN outcome <> 'busy' AND random() > 0.1;
				ROLLBACK;
			END LOOP;
			COMMIT;
		END LOOP;
	END LOOP;
END
$$;
SQL
$node->pgbench(
	'--no-vacuum --client=4 --transactions=1',
	0,
	[qr{processed: 4/4}],
	[qr/^$/],
	'competing consumers',
	{ consume => q{CALL consume(CASE WHEN :client_id < 2 THEN interval '1 ms' END)} });
is(query(<<'SQL'), '2000|t', 'every position took effect once, in order');
SELECT count(*), bool_and(n = rank)
FROM (SELECT n, rank() OVER (PARTITION BY stream ORDER BY id) FROM work) w
SQL

my $streams = 'TABLE idem_streams ORDER BY stream';
my $expected = query($streams);
my $resume = q{SELECT outcome FROM idem_claim_positions('1', '{200,201}', 'c', 199)};

$node->wait_for_catchup('positions');
query('ALTER SUBSCRIPTION positions DISABLE', 'subscriber');
my $dump = $node->basedir . '/dump';
$node->command_ok([ 'pg_dump', '-Fc', '-f', $dump, 'postgres' ], 'dump');
$node->command_ok([ 'pg_restore', '-d', 'restored', $dump ], 'restore');
$node->stop('immediate');
$node->start;
foreach my $database (qw(subscriber restored postgres))
{
	is(query($streams, $database), $expected, "$database has the positions");
	is(query($resume, $database), "duplicate\nclaimed", "$database resumes");
}

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
is($standby->safe_psql('postgres', q{SELECT idem_position('1', 'c')}),
	201, 'a standby reports the position');
$standby->stop;

# A position that the synchronous standby lacks must not be acknowledged.
$node->append_conf('postgresql.conf', q{synchronous_standby_names = '"standby"'});
$node->restart;
query(q{SET synchronous_commit = local; SELECT idem_claim_position('1', 202, 'c')});
is(query(q{SELECT idem_claim_position('1', 202, 'c', max_wait => '0')}),
	'busy', 'an unreplicated position is not a duplicate');
is(query(<<'SQL'), "busy\nbusy", 'nor is it in a batch with a new one');
BEGIN;
SELECT outcome FROM idem_claim_positions('1', '{202,203}', 'c', max_wait => '0');
ROLLBACK;
SQL
is(query(<<'SQL'), "claimed\nbusy\nduplicate", 'nor after this transaction has moved the stream on');
BEGIN;
SELECT idem_claim_position('1', 203, 'c');
SELECT idem_claim_position('1', p, 'c', max_wait => '0') FROM generate_series(202, 203) p;
ROLLBACK;
SQL
$standby->start;
is(query(q{SELECT idem_claim_position('1', 202, 'c')}),
	'duplicate', 'it is once the standby has it');

$node->stop;
$standby->stop;
done_testing();
