# Maintenance stands still on a subscriber, and resumes after cutover.
#
# Subject: backup
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(claim_sql dump_tables empty_sql outcome_function pass_days_sql);
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $publisher = IdemTest::new_node('publisher',
	init => { allows_streaming => 'logical' },
	conf => [ 'autovacuum = off', q{idem_inbox.retention = '90d'}, q{wal_retrieve_retry_interval = '50ms'} ]);
my $subscriber = IdemTest::new_node('subscriber',
	preload => 1,
	init => { allows_streaming => 'logical' },
	conf => [ 'autovacuum = off', q{idem_inbox.naptime = '1s'}, q{wal_retrieve_retry_interval = '50ms'} ]);
my $reason = 'the tables belong to subscription "Move"';

$publisher->safe_psql('postgres',
	claim_sql('m', 'c') . pass_days_sql() . 'CREATE PUBLICATION move FOR ALL TABLES');
IdemTest::poll($subscriber, 'SELECT EXISTS (SELECT FROM idem_ring)');
my $connstr = $publisher->connstr . ' dbname=postgres';
$subscriber->safe_psql('postgres', qq{CREATE SUBSCRIPTION "Move" CONNECTION '$connstr' PUBLICATION move WITH (slot_name = move)});
$subscriber->wait_for_subscription_sync($publisher, 'Move');
$subscriber->wait_for_log(qr/maintenance is paused in database "postgres": $reason/);

my (undef, $out, $err) = $subscriber->psql('postgres', 'SELECT idem_maintain()');
is($out, 'waiting', 'no step is taken');
like($err, qr/NOTICE:  maintenance is paused: $reason/, 'the call says why');
is( $subscriber->safe_psql('postgres', q{
		SET ROLE pg_monitor;
		SELECT waits_for, subscription, retention FROM idem_generation WHERE next_step IS NOT NULL}),
	"paused: $reason|Move|90 days", 'and so does the view');
is($subscriber->safe_psql('postgres', pass_days_sql(100, 100) . 'SELECT count(*) FROM idem_inbox'),
	'20', 'nothing expires');

# This also overwrites the times that were just changed on the subscriber.
$publisher->safe_psql('postgres', pass_days_sql(10) . claim_sql('m', 'd') . claim_sql('m', 'gone')
	  . q{CALL idem_unregister('gone');} . pass_days_sql());
$publisher->wait_for_catchup('Move');
my $manifest = q{SELECT m FROM idem_manifest m WHERE relation = 'idem_consumer' ORDER BY m};
is($subscriber->safe_psql('postgres', $manifest), $publisher->safe_psql('postgres', $manifest), 'only the publisher writes the manifest');
is( $subscriber->safe_psql('postgres',
		'ALTER SUBSCRIPTION "Move" DISABLE;' . pass_days_sql() . 'SELECT idem_maintain()'),
	'waiting', 'a disabled subscription still counts');

$subscriber->safe_psql('postgres', 'DROP SUBSCRIPTION "Move"');
$subscriber->wait_for_log(qr/maintenance has resumed in database "postgres"/);
IdemTest::poll($subscriber, 'SELECT is_called FROM idem_consumer_consumer_id_seq');
is( $subscriber->safe_psql('postgres',
		q{INSERT INTO idem_consumer (name, owner) VALUES ('new', user) RETURNING consumer_id}),
	'4', 'the sequence has caught up, past a removed consumer too');
is($subscriber->safe_psql('postgres', pass_days_sql(15, 15) . claim_sql('m', 'c')),
	'duplicate', 'the retention of the publisher applies');
$subscriber->safe_psql('postgres', pass_days_sql(60));
ok($subscriber->poll_query_until('postgres', q{SELECT NOT idem_seen('m-1', 'c')}),
	'records expire again');
my @pauses = slurp_file($subscriber->logfile) =~ /maintenance is paused in database/g;
is(scalar @pauses, 1, 'the pause was logged once');

# A publication that lists only some tables is the operator's decision.
my $calls = q{SELECT outcome($$idem_claim('m-1', 'd')$$), outcome($$idem_claim_position('s', 1, 'd', after => -1)$$)};
my $health = q{SELECT status, detail FROM idem_health() WHERE "check" = 'ring'};
$publisher->safe_psql('postgres', q{
	SELECT idem_claim_position('s', 1, 'd', after => -1);
	CREATE PUBLICATION part FOR TABLE idem_consumer});
$subscriber->safe_psql('postgres', outcome_function() . empty_sql() . qq{
	CREATE SUBSCRIPTION part CONNECTION '$connstr' PUBLICATION part});
$subscriber->wait_for_subscription_sync($publisher, 'part');
is($subscriber->safe_psql('postgres', pass_days_sql() . "BEGIN; $calls; ROLLBACK"),
	'claimed|claimed', 'a subscription to some tables refuses nothing');
like($subscriber->safe_psql('postgres', $health),
	qr/^warning\|Subscription part copies part of the inbox, but not .*idem_stream/, 'but is reported');

# CREATE DATABASE copies the list of subscribed tables, but not the subscription.
$subscriber->safe_psql('postgres', 'ALTER SUBSCRIPTION part DISABLE');
$subscriber->safe_psql('postgres', 'ALTER SYSTEM SET idem_inbox.worker = off');
$subscriber->restart;
$subscriber->safe_psql('postgres', 'CREATE DATABASE clone TEMPLATE postgres');
like($subscriber->safe_psql('clone', "SELECT idem_maintain(); SELECT count(paused) FROM idem_generation; $health"),
	qr/^nothing\n0\nok\|/, 'a clone of a subscriber is maintained');
$subscriber->safe_psql('postgres', 'DROP SUBSCRIPTION part');
is($subscriber->safe_psql('clone', 'SELECT idem_maintain()'), 'nothing', 'also once that subscription is gone');

# The update puts the copied rows last.
is( $subscriber->safe_psql('clone', qq{
		CREATE SUBSCRIPTION own CONNECTION '$connstr' PUBLICATION move WITH (enabled = false, slot_name = NONE, create_slot = false);
		UPDATE pg_subscription_rel SET srsubstate = srsubstate WHERE srsubid NOT IN (SELECT oid FROM pg_subscription);
		SELECT idem_maintain();
		DROP SUBSCRIPTION own}),
	'waiting', 'until it has a subscription of its own');

# The dump that seeded a subscriber goes out of date before it is adopted.
$publisher->safe_psql('postgres', claim_sql('m', 'gone'));
my $seed = dump_tables($publisher, 'postgres');
$subscriber->safe_psql('postgres', join '', empty_sql(), @{$seed}{ sort keys %$seed },
	"CREATE SUBSCRIPTION part CONNECTION '$connstr' PUBLICATION move WITH (copy_data = false)");
$publisher->safe_psql('postgres', q{CALL idem_unregister('gone')});
$publisher->wait_for_catchup('part');
is($subscriber->safe_psql('postgres', "DROP SUBSCRIPTION part; $calls"),
	'duplicate|duplicate', 'a consumer unregistered since the dump is not missed');

$publisher->safe_psql('postgres', 'CREATE TABLE price (id int); CREATE PUBLICATION prices FOR TABLE price');
is( $subscriber->safe_psql('postgres', qq{
		CREATE TABLE price (id int);
		CREATE SUBSCRIPTION prices CONNECTION '$connstr' PUBLICATION prices;
		SELECT count(subscription) FROM idem_generation;
		$calls}),
	"0\nduplicate|duplicate", 'a subscription to other tables does not affect the inbox');
(undef, undef, $err) = $subscriber->psql('postgres', 'SELECT idem_maintain()');
is($err, '', 'or pause maintenance');

# The state's count of packed records cannot be verified if it arrives before the segments.
$_->safe_psql('postgres', 'CREATE DATABASE late') foreach $publisher, $subscriber;
$subscriber->safe_psql('late', 'CREATE EXTENSION idem_inbox');
my $others = $publisher->safe_psql('late', q{
	CREATE EXTENSION idem_inbox;
	SELECT FROM generate_series(1, 800) i, idem_claim(i, 'c');
	SELECT FROM idem_pack();
	SELECT string_agg(relname, ', ') FROM pg_class JOIN pg_extension ON pg_class.oid = ANY (extconfig)
	WHERE relkind = 'r' AND relname NOT IN ('idem_ring', 'idem_history_segment');
	CREATE PUBLICATION late});
$subscriber->safe_psql('late', "CREATE SUBSCRIPTION late CONNECTION '$connstr dbname=late' PUBLICATION late");
foreach my $tables ($others, 'idem_ring', 'idem_history_segment')
{
	$publisher->safe_psql('late', "ALTER PUBLICATION late ADD TABLE $tables");
	$subscriber->safe_psql('late', 'ALTER SUBSCRIPTION late REFRESH PUBLICATION');
	$subscriber->wait_for_subscription_sync($publisher, 'late', 'late');
}
like($subscriber->safe_psql('late', "SELECT count(*) FROM idem_inbox; $health"),
	qr/^800\nok\|/, 'a subscriber that has got its segments last is ready for the cutover');

$_->stop foreach $subscriber, $publisher;
done_testing();
