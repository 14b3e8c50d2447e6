# ALTER EXTENSION UPDATE of a server that version 0.9 has filled, while sessions
# claim; and a library that is newer than the extension's SQL.  Records, consumers,
# the ring's state and what users granted stay.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => ['idem_inbox.naptime = 1h']);
my $old = "$FindBin::RealBin/../upgrade";
my $script = IdemTest::script_directory($node) . '/idem_inbox--0.9.sql';

append_to_file($script, slurp_file("$old/idem_inbox--0.9.sql"));
$node->safe_psql('postgres', q{
	CREATE ROLE shop;
	CREATE ROLE app LOGIN IN ROLE shop;
	CREATE EXTENSION idem_inbox VERSION '0.9'});
unlink $script;
$node->safe_psql('postgres', slurp_file("$old/filled-0.9.sql"));

# What the load below claims is not in it.
my $state = q{
	SELECT r FROM (
		SELECT concat_ws(' | ', consumer, message_id::text, state, received_at, completed_at, attempt,
						 lease_until, fingerprint, result) AS r
		FROM idem_inbox WHERE NOT starts_with(message_id::text, 'load-')
		UNION ALL
		SELECT concat_ws(' | ', 'consumer', consumer_id, name, retention, lease, owner, created_at) FROM idem_consumer
		UNION ALL
		SELECT concat_ws(' | ', 'attention', reason, message_id::text, consumer, since, attempt, deliveries)
		FROM idem_attention
		UNION ALL
		SELECT concat_ws(' | ', 'decision', resolved_at, consumer, message_id::text, action, changed, role) FROM idem_resolution
		UNION ALL
		SELECT concat_ws(' | ', 'ring', current, next_open, previous_sealed, look_in_kept, current_age) FROM idem_ring) s
	ORDER BY r COLLATE "C"};
my $before = $node->safe_psql('postgres', $state);
cmp_ok(scalar(split /\n/, $before), '>', 80, 'the server is filled');

# What a dump says that the role was granted.
sub granted
{
	my ($dump) = run_command([ 'pg_dump', '-s', $node->connstr('postgres') ]);

	return map { $_ => 1 } $dump =~ /^GRANT (.*? ON \w+ public\.\w+).* TO app;$/mg;
}

$node->safe_psql('postgres', q{
	GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO app;
	GRANT SELECT ON ALL TABLES IN SCHEMA public TO app});

# Until the update, sessions call the new library as 0.9 declared it.
is( $node->safe_psql('postgres', q{
		BEGIN;
		SET ROLE app;
		SELECT idem_claim('new', 'mailer'), idem_claim('order-1', 'ledger', 'other'), idem_claim('pay-2', 'payments'),
			   (SELECT string_agg(message_id || ' ' || outcome, ', ') FROM idem_claim_many('{new-2,current-1}', 'mailer')),
			   (SELECT string_agg(c::text, ', ') FROM idem_claims() c), idem_complete();
		SELECT idem_begin('pay-9', 'payments'), idem_begin('pay-6', 'payments'), idem_begin('pay-old', 'payments'),
			   idem_extend('pay-9', 'payments', '1 hour', 1) > now(), idem_complete('pay-9', 'payments', '{"charge": "ch_9"}', 1);
		SELECT idem_takeover('pay-old', 'payments', '0'), idem_abandon('pay-6', 'payments'),
			   (SELECT string_agg(message_id || ' ' || attempt, ', ') FROM idem_takeover_next('payments', 10));
		SELECT idem_seen('pay-9', 'payments'), (idem_status('pay-7', 'payments')).state, idem_result('pay-1', 'payments'),
			   idem_resolve('order-1', 'ledger', 'dismiss'), idem_import('imported', 'mailer');
		RESET ROLE;
		SELECT idem_forget('current-1', 'mailer'), idem_filter_denies(2, 'mailer', 'current-1'), (SELECT count(*) FROM idem_check());
		ROLLBACK}),
	q{claimed|mismatch|duplicate|new-2 claimed, current-1 duplicate|(new,mailer,f), (new-2,mailer,f)|2
claimed|in_progress|needs_reconciliation|t|t
3|t|pay-old 4
f|in_progress|{"charge": "ch_1"}|t|t
t|f|0}, 'the old functions');

# Each message is delivered twice, and what was there before once more.
$node->safe_psql('postgres', q{
	CREATE TABLE work (message int);
	CREATE SEQUENCE delivery START 2;
	GRANT ALL ON work, delivery TO app;
	CREATE FUNCTION seen(message text) RETURNS bool
		BEGIN ATOMIC SELECT idem_seen(message, 'mailer'); END;
	CREATE FUNCTION known(message text) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		IF idem_claim(message, 'mailer') <> 'duplicate' OR NOT seen(message) THEN
			RAISE 'forgotten: %', message;
		END IF;
	END
	$$});
my %granted = granted();
my $delivery = $node->basedir . '/delivery.pgbench';
append_to_file($delivery, <<'SQL');
\set known random(1, 10)
SELECT nextval('delivery') / 2 AS message \gset
SELECT count(*) FROM idem_begin('load-' || :message, 'payments', lease => '0');
BEGIN;
SELECT idem_claim('load-' || :message, 'mailer') = 'claimed' AS claimed \gset
\if :claimed
INSERT INTO work VALUES (:message);
\endif
SELECT known('current-' || :known);
SELECT idem_complete('load-' || :message, 'payments');
COMMIT;
SQL
my @load;
foreach my $protocol (qw(simple extended prepared))
{
	my $said = '';

	push @load, [ $protocol, \$said, IPC::Run::start(
		[ 'pgbench', '-n', '-c', 2, '-T', 600, '-M', $protocol, '-f', $delivery,
		  $node->connstr('postgres') . ' user=app' ], '>&' => \$said) ];
}
my $more = sub {
	my $now = $node->safe_psql('postgres', 'SELECT last_value FROM delivery');
	IdemTest::poll($node, "SELECT last_value > $now + 1000 FROM delivery");
};
IdemTest::poll($node, q{SELECT count(*) = 6 FROM pg_stat_activity WHERE usename = 'app'});
$more->();
$node->safe_psql('postgres', q{ALTER EXTENSION idem_inbox UPDATE TO '1.0'});
$more->();
$node->safe_psql('postgres', q{ALTER EXTENSION idem_inbox UPDATE TO '1.1'});
$more->();

# A later version changes all tables.
$script = IdemTest::write_update($node, '1.1', 'later',
	"CALL pg_temp.lock_tables('ACCESS EXCLUSIVE');\n"
	  . join '', map { "ALTER TABLE idem_$_ ADD COLUMN later text;\n" }
	  qw(consumer ring generation_1 generation_2 generation_3 kept));
$node->safe_psql('postgres', q{ALTER EXTENSION idem_inbox UPDATE TO 'later'});
unlink $script;
$more->();

# As if its time were over, pgbench ends after its transactions.
foreach my $load (@load)
{
	my ($protocol, $said, $run) = @$load;

	$run->signal('ALRM');
	ok($run->finish && $$said =~ /^number of failed transactions: 0 /m,
		"no claim failed, protocol $protocol") or diag $$said;
}
is( $node->safe_psql('postgres', q{
		SELECT count(*) - count(DISTINCT message), count(DISTINCT message) - (SELECT last_value / 2 FROM delivery),
			   count(*) - (SELECT count(*) FROM idem_inbox WHERE starts_with(message_id::text, 'load-') AND consumer = 'mailer')
		FROM work}),
	'0|0|0', 'each message was worked on once, and has its record');
is($node->safe_psql('postgres', $state), $before, 'everything has stayed');
delete @granted{ keys %{ { granted() } } };
is(join(', ', sort keys %granted), '', 'what was granted, too');

# All that outlives the generations is still there after a turn.
$node->append_conf('postgresql.conf', 'idem_inbox.naptime = 1s');
$node->restart;
$node->safe_psql('postgres', q{UPDATE idem_ring SET current_age = '1 year', previous_age = '1 year'});
IdemTest::poll($node, 'SELECT current = 1 AND previous_sealed FROM idem_ring');
is( $node->safe_psql('postgres', q{
		SELECT DISTINCT idem_claim(message, 'ledger') FROM unnest('{order-1,order-11,pay-kept}'::text[]) message}),
	'duplicate', 'the worker has turned the ring, and nothing is forgotten');

$node->stop;
done_testing();
