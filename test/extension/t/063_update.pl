# ALTER EXTENSION UPDATE from the last release, and draining, while sessions claim.
# No claim fails, and records and consumers stay.
#
# Subject: update
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(drain_sql);
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => ['autovacuum = off']);
my ($release) = slurp_file("$FindBin::RealBin/../../../Makefile") =~ /^last_release = (\S+)/m;

$node->safe_psql('postgres', "CREATE ROLE app LOGIN; CREATE EXTENSION idem_inbox VERSION '$release'");
$node->safe_psql('postgres', "\\set round first\n" . slurp_file("$FindBin::RealBin/../../upgrade/fill.sql"));
$node->safe_psql('postgres', q{
	SELECT idem_register('payments', owner => 'app');
	-- A dump of version 1.1 fills this table.
	INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
	SELECT now(), now(), consumer_id, 'current-' || n FROM idem_consumer, generate_series(1, 10) n WHERE name = 'mailer'});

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
		SELECT concat_ws(' | ', 'decision', resolved_at, consumer, message_id::text, action, changed, role) FROM idem_resolution) s
	ORDER BY r COLLATE "C"};
my $before = $node->safe_psql('postgres', $state);
cmp_ok(scalar(split /\n/, $before), '>', 80, 'the server is filled');

$node->safe_psql('postgres', q{
	GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO app;
	GRANT SELECT ON ALL TABLES IN SCHEMA public TO app});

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
	IdemTest::poll($node, "SELECT last_value > $now + 400 FROM delivery");
};
IdemTest::poll($node, q{SELECT count(*) = 6 FROM pg_stat_activity WHERE usename = 'app'});
$more->();
$node->safe_psql('postgres', 'ALTER EXTENSION idem_inbox UPDATE');
$more->();
foreach (1 .. 3)
{
	$node->safe_psql('postgres', 'SELECT idem_pack(); SELECT idem_maintain()');
	$more->();
}

# As if its time were over, pgbench ends after its transactions.
foreach my $load (@load)
{
	my ($protocol, $said, $run) = @$load;

	$run->signal('ALRM');
	ok($run->finish && $$said =~ /^number of failed transactions: 0 /m,
		"no claim failed, protocol $protocol") or diag $$said;
}
is($node->safe_psql('postgres', drain_sql()), 'drained', 'the old tables are emptied');
is( $node->safe_psql('postgres', q{
		SELECT count(*) - count(DISTINCT message), count(DISTINCT message) - (SELECT last_value / 2 FROM delivery),
			   count(*) - (SELECT count(*) FROM idem_inbox WHERE starts_with(message_id::text, 'load-') AND consumer = 'mailer')
		FROM work}),
	'0|0|0', 'each message was worked on once, and has its record');
is($node->safe_psql('postgres', $state), $before, 'everything has stayed');

$node->stop;
done_testing();
