# Taking, replaying and settling dead letters and unsent messages reads about as many
# buffers with 100,000 stuck as with 1,000, in both editions, whatever the statistics say.
#
# Subject: letter outbox
# Depth: all

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'autovacuum = off', 'log_statement = none' ]);
$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');

# Runs a query twice after the setup, and returns the rows and buffers of the
# second run, which finds the session's caches filled.
sub measure
{
	my ($database, $setup, $query) = @_;
	my $round = "$setup; EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) $query;";
	my $plan = (split /^\[$/m, $node->safe_psql($database, "$round $round"))[-1];
	my ($rows, $hit, $read) = map { $plan =~ /"$_": (\d+)/ } 'Actual Rows', 'Shared Hit Blocks', 'Shared Read Blocks';

	return ($rows, $hit + $read);
}

my $healthy = q{
	SELECT count(idem_sent(ARRAY[id])) FROM idem_outbox WHERE destination = 'healthy';
	SELECT count(idem_send('healthy', 'x', NULL, id, 'c'))
	FROM (SELECT gen_random_uuid() FROM generate_series(1, 20)) g(id) WHERE idem_claim(id, 'c') = 'claimed'};
my $stuck = q{INSERT INTO idem_outbox (stored_at, id, consumer_id, message_id, destination, body, failures, due_at, parked,
									   stream, stream_position)
	SELECT now() - interval '1 hour' + i * interval '1 ms', gen_random_uuid(), consumer_id, 's@' || i, 'gone', 'x', 1, %s
	FROM idem_consumer, generate_series(1, :stuck) i};
my $behind_parked = sprintf($stuck, "CASE i WHEN 1 THEN timestamptz 'infinity' END, nullif(i = 1, false), 's', i");
my $letters = q{INSERT INTO idem_letter (first_at, last_at, deliveries, failures, consumer_id, superseded, message_id,
										 kind, reason, body, due_at)
	SELECT clock_timestamp(), now(), 1, 1, consumer_id, 0, i, 'message', 'bug', 'x', %s
	FROM idem_consumer, generate_series(1, :stuck) i};

# For each situation: what is stuck, what is healthy, the query and its rows.
my %situations = (
	'letters that are not replayed' => [
		sprintf($letters, 'NULL') . ';' . sprintf($stuck, 'NULL, NULL, NULL, NULL'), 'SELECT',
		q{SELECT WHERE idem_replay('c', ARRAY['7', 's@7']) = 2}, 1
	],
	'letters that are not dismissed' => [
		sprintf($letters, 'NULL'), q{SELECT idem_fail('m', 'c', 'down', 'x'), idem_settle('m', 'c', 'letter', 'restore')},
		q{SELECT WHERE idem_settle('m', 'c', 'letter', 'dismiss')}, 1
	],
	'other due letters' => [ sprintf($letters, 'now()'), 'SELECT', q{SELECT * FROM idem_retry_take('c')}, 10 ],
	'parked letters' => [
		sprintf($letters, 'NULL'),
		q{SELECT idem_replay('c', array_agg(id))
		  FROM (SELECT gen_random_uuid() FROM generate_series(1, 10)) g(id) WHERE idem_fail(id, 'c', 'down', 'x')},
		q{SELECT * FROM idem_retry_take('c')}, 10
	],
	'messages that wait for their next try' => [
		sprintf($stuck, "now() + interval '10 min', NULL, NULL, NULL"), $healthy,
		q{SELECT * FROM idem_unsent_take('c', older_than => '0')}, 20
	],
	'messages that are due again' => [
		sprintf($stuck, "now() - interval '50 min', NULL, NULL, NULL"), $healthy,
		q{SELECT * FROM idem_unsent_take('c', 20, '0') WHERE destination = 'healthy'}, 20
	],
	'a stream behind a parked message' => [
		$behind_parked . q{;
		DO $$ BEGIN
			WHILE EXISTS (SELECT FROM idem_outbox WHERE due_at IS NULL AND stream = 's') LOOP
				PERFORM idem_unsent_take('c', 1000);
				COMMIT;
			END LOOP;
		END $$;
		VACUUM (INDEX_CLEANUP on) idem_outbox},
		$healthy, q{SELECT * FROM idem_unsent_take('c', older_than => '0')}, 20
	]);

foreach my $database (qw(postgres portable))
{
	$node->safe_psql($database, "SELECT idem_register('c')");
	foreach my $situation (sort keys %situations)
	{
		my ($fill, $setup, $query, $expected) = @{ $situations{$situation} };
		my %buffers;

		foreach my $size (1000, 100_000)
		{
			# The statistics are those of tables that were nearly empty.
			$node->safe_psql($database, "TRUNCATE idem_outbox, idem_letter, idem_record; $setup; ANALYZE idem_outbox, idem_letter");
			$node->safe_psql($database, "SELECT count(*) FROM idem_retry_take('c');\n\\set stuck $size\n$fill");
			(my $rows, $buffers{$size}) = measure($database, $setup, $query);
			is($rows, $expected, "$database: the healthy ones are taken past $size $situation");
		}
		cmp_ok($buffers{100_000}, '<', 2 * $buffers{1000}, "reading $buffers{100_000} buffers instead of $buffers{1000}");
	}

	# A sweep that times out makes no progress, so this would never end.  One that
	# runs out of its share of the time returns fewer than it was asked for.
	$node->safe_psql($database, "TRUNCATE idem_outbox;\n\\set stuck 60000\n$behind_parked; $healthy");
	my $taken = 0;
	for (my $sweeps = 0; !$taken && $sweeps < 1000; $sweeps++)
	{
		(undef, $taken) = $node->psql($database, q{
			SET statement_timeout = '1s'; SELECT count(*) FROM idem_unsent_take('c', 10, '0')});
	}
	cmp_ok($taken || 0, '>', 0, "$database: a sweeper with a statement_timeout gets past a long queue");
}

$node->stop;
done_testing();
