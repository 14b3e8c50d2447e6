# Eight clients claim, alone and in batches, begin, complete, abandon, forget
# and redeliver the same few hundred messages, with rollbacks and savepoints,
# while records are packed and expire.  Every message is processed exactly once
# within its retention, and every record in progress survives.
#
# Each effect adds a row to "event" while the message's record is held, so the
# rows are in the order of what happened to the message.  They must make sense
# one after the other, and end in what the inbox holds.  Each also has bounds
# for the day on the inbox's clock, which tell whether a record may have expired.
#
# A minute long; STRESS_SECONDS=5 make check DEPTH=all for less.
#
# Subject: maintenance history
# Depth: all
# Tags: no-valgrind

use strict;
use warnings FATAL => 'all';

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $seconds = $ENV{STRESS_SECONDS} || 60;
my $clients = 8;

my $node = IdemTest::new_node('stress',
	conf => [ 'deadlock_timeout = 50ms', 'max_connections = 20' ]);

IdemTest::create_maintenance_loop($node);
$node->safe_psql('postgres', <<'SQL');
SELECT idem_register('ledger.book', retention => '20 days');

-- The sequence advances before the inbox's clock, the table with it.
CREATE SEQUENCE latest_day;
CREATE TABLE step (day bigint, step text, packed bigint);
CREATE INDEX ON step (day);

CREATE TABLE event (
	seq bigserial, message_id text NOT NULL, what text NOT NULL,
	earliest bigint NOT NULL, latest bigint
);
CREATE FUNCTION latest_day() RETURNS bigint LANGUAGE sql
	AS 'SELECT last_value FROM latest_day';
ALTER TABLE event ALTER latest SET DEFAULT latest_day();

-- One call of a client about a message.
CREATE PROCEDURE act(message text, what text) LANGUAGE plpgsql AS $$
DECLARE
	today bigint := (SELECT COALESCE(max(day), 0) FROM step);
BEGIN
	CASE what
		WHEN 'claim' THEN
			IF idem_claim(message, 'ledger.book') <> 'claimed' THEN
				RETURN;
			END IF;
		WHEN 'batch' THEN	-- this message and the nine after it
			INSERT INTO event (message_id, what, earliest)
			SELECT b.message_id, 'claim', today
			FROM idem_claim_many(ARRAY(SELECT 'm-' || ltrim(message, 'm-')::int + i
									   FROM generate_series(0, 9) i),
								 'ledger.book') b
			WHERE b.outcome = 'claimed';
			RETURN;
		WHEN 'begin' THEN
			IF (idem_begin(message, 'ledger.book')).outcome <> 'claimed' THEN
				RETURN;
			END IF;
		WHEN 'complete' THEN
			IF NOT idem_complete(message, 'ledger.book', attempt => (SELECT attempt FROM idem_status(message, 'ledger.book'))) THEN
				RETURN;
			END IF;
			-- Completing a claim of this transaction leaves its record as it is.
			IF EXISTS (SELECT FROM idem_claims() c, idem_status(message, 'ledger.book') s
					   WHERE c.message_id = message AND NOT c.two_phase
						 AND s.completed_at = s.received_at) THEN
				RETURN;
			END IF;
		WHEN 'abandon' THEN
			IF NOT idem_abandon(message, 'ledger.book', (SELECT attempt FROM idem_status(message, 'ledger.book'))) THEN
				RETURN;
			END IF;
		WHEN 'forget' THEN
			IF NOT idem_forget(message, 'ledger.book') THEN
				RETURN;
			END IF;
	END CASE;
	INSERT INTO event (message_id, what, earliest) VALUES (message, what, today);
EXCEPTION
	WHEN no_data_found OR object_not_in_prerequisite_state THEN	-- nothing to complete, or another attempt by now
END
$$;

-- A client's choice: 1 to 100.
CREATE FUNCTION choice(dice int) RETURNS text LANGUAGE sql AS $$
	SELECT CASE WHEN dice <= 35 THEN 'claim' WHEN dice <= 50 THEN 'batch' WHEN dice <= 70 THEN 'begin'
				WHEN dice <= 88 THEN 'complete' WHEN dice <= 97 THEN 'abandon'
				ELSE 'forget' END
$$;

-- A day passes, and maintenance packs and takes a step.
CREATE PROCEDURE pass_day() LANGUAGE plpgsql AS $$
DECLARE
	today bigint := nextval('latest_day');
	packed bigint := idem_pack();
BEGIN
	CALL test.advance_clock('24 h');
	INSERT INTO step VALUES (today, idem_maintain(), packed);
END
$$;

CREATE PROCEDURE maintain(seconds float) LANGUAGE plpgsql AS $$
DECLARE
	stop timestamptz := clock_timestamp() + seconds * interval '1 second';
BEGIN
	WHILE clock_timestamp() < stop LOOP
		CALL pass_day();
		COMMIT;
		PERFORM pg_sleep(0.01);
	END LOOP;
END
$$;
SQL

# Claims that linger where packing could hurt make it come up often.
my $linger = '';
if ($node->psql('postgres', 'CREATE EXTENSION idem_test') == 0)
{
	$linger = 'SELECT idem_test_linger(150000);';
}
else
{
	note 'without the module in test/extension/module, claims do not linger';
}

# A transaction of one or two messages; some take their time, some roll back,
# whole or to a savepoint, and try again what they rolled back.
# No \if is in another: pgbench 16.4 misreads that.
my $script = $node->basedir . '/consumer.pgbench';
PostgreSQL::Test::Utils::append_to_file($script, <<SQL);
$linger
\\set m random_exponential(1, 500, 10)
\\set n random_exponential(1, 500, 10)
\\set dice_m random(1, 100)
\\set dice_n random(1, 100)
\\set savepoint random(1, 100)
\\set pause random(1, 100)
\\set finish random(1, 100)
BEGIN;
CALL act('m-' || :m, choice(:dice_m));
\\if :pause <= 10
SELECT pg_sleep(0.001 * :pause * :pause);
\\endif
\\if :savepoint <= 40
SAVEPOINT s;
CALL act('m-' || :n, choice(:dice_n));
\\endif
\\if :savepoint <= 15
ROLLBACK TO SAVEPOINT s;
\\endif
\\if :savepoint <= 7
CALL act('m-' || :n, choice(:dice_n));
\\endif
\\if :savepoint > 25 and :savepoint <= 40
RELEASE SAVEPOINT s;
CALL act('m-' || :m, choice(:dice_n));
\\endif
\\if :finish <= 10
ROLLBACK;
\\else
COMMIT;
\\endif
SQL

my ($packer_out, $packer_err) = ('', '');
my $packer = IPC::Run::start(
	[
		'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-d',
		$node->connstr('postgres'), '-c', "CALL maintain($seconds)"
	],
	'>' => \$packer_out,
	'2>' => \$packer_err);
$node->command_ok(
	[
		'pgbench', '-n', '-c', $clients, '-j', 2, '-T', $seconds,
		'--max-tries=100', '-f', $script, 'postgres'
	],
	"$clients clients for $seconds seconds");
ok($packer->finish, 'maintenance ran') or diag $packer_err;

my $steps = $node->safe_psql('postgres',
	"SELECT string_agg(step || ' ' || count, ', ' ORDER BY step)
	 FROM (SELECT step, count(*) FROM step GROUP BY step) s");
note "steps: $steps";
my $events = $node->safe_psql('postgres',
	"SELECT string_agg(what || ' ' || count, ', ' ORDER BY what)
	 FROM (SELECT what, count(*) FROM event GROUP BY what) s");
note "events: $events";
cmp_ok($node->safe_psql('postgres', 'SELECT sum(packed) FROM step'),
	'>', 0, 'records were packed');
is($node->safe_psql('postgres', 'SELECT count(DISTINCT what) FROM event'),
	'5', 'everything has happened');

# What each event makes of a message, and from which day on that may be gone.
$node->safe_psql('postgres', <<'SQL');
CREATE VIEW history AS
	SELECT *, CASE WHEN what IN ('claim', 'complete') THEN 'done'
				   WHEN what = 'begin' THEN 'begun' ELSE 'none' END AS after,
		   earliest + 20 AS expires
	FROM event;
CREATE VIEW transition AS
	SELECT *, COALESCE(lag(after) OVER message, 'none') AS before,
		   lag(expires) OVER message <= latest AS overdue
	FROM history WINDOW message AS (PARTITION BY message_id ORDER BY seq);
SQL
my $impossible = $node->safe_psql('postgres', <<'SQL');
SELECT seq, message_id, what, before FROM transition
WHERE NOT CASE WHEN what IN ('claim', 'begin') THEN before = 'none' OR before = 'done' AND overdue
			   WHEN what = 'forget' THEN before IN ('begun', 'done')
			   ELSE before = 'begun' END
ORDER BY seq LIMIT 5;
SQL
is($impossible, '', 'each message was processed once within its retention');
foreach my $row (split /\n/, $impossible)
{
	my ($seq, $message) = split /\|/, $row;

	diag $node->safe_psql('postgres',
		"SELECT * FROM event WHERE message_id = '$message' AND seq <= $seq ORDER BY seq DESC LIMIT 5");
}
note 'claimed again after expiry: ', $node->safe_psql('postgres',
	"SELECT count(*) FROM transition WHERE what IN ('claim', 'begin') AND before = 'done'");

my $differences = $node->safe_psql('postgres', <<'SQL');
WITH last AS (
	SELECT DISTINCT ON (message_id) message_id, after, expires FROM history
	ORDER BY message_id, seq DESC
), found AS (
	SELECT message_id::text, string_agg(CASE state WHEN 'completed' THEN 'done' ELSE 'begun' END, ',') AS state
	FROM idem_inbox WHERE state <> 'abandoned' GROUP BY 1
)
SELECT * FROM last FULL JOIN found USING (message_id)
WHERE COALESCE(after, 'none') <> COALESCE(state, 'none')
  AND (after = 'done' AND state IS NULL AND expires <= latest_day()) IS NOT TRUE;
SQL
is($differences, '', 'the inbox holds every record that has not expired');
is($node->safe_psql('postgres', 'SELECT * FROM idem_check()'), '', 'history is sound');

# With nobody else about, only the records in progress outlast the retention.
my $records = "SELECT message_id FROM idem_inbox WHERE state NOT IN (%s) ORDER BY 1";
my $begun = $node->safe_psql('postgres', sprintf $records, "'completed', 'abandoned'");
$node->safe_psql('postgres', 'CALL pass_day();' x 30);
is($node->safe_psql('postgres', sprintf $records, "''"), $begun,
	'records in progress survive, and all others expire');
isnt($begun, '', 'there are some');

$node->stop;
done_testing();
