# Maintenance stands still on a subscriber, and resumes after cutover.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(claim_sql dump_tables empty_sql outcome_function pass_days_sql);
use IdemTest;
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

$publisher->safe_psql('postgres', pass_days_sql(90) . claim_sql('m', 'd') . claim_sql('m', 'gone')
	  . q{CALL idem_unregister('gone');} . pass_days_sql());
$publisher->wait_for_catchup('Move');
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

sub refresh
{
	$subscriber->safe_psql('postgres', 'ALTER SUBSCRIPTION part REFRESH PUBLICATION');
	$subscriber->wait_for_subscription_sync($publisher, 'part');
	return;
}

# A publication that lists only some tables.
my $calls = q{SELECT outcome($$idem_claim('m-1', 'd')$$), outcome($$idem_claim_position('s', 1, 'd')$$)};
$publisher->safe_psql('postgres', q{
	SELECT idem_claim_position('s', 1, 'd');
	CREATE PUBLICATION part FOR TABLE idem_consumer, idem_generation_1, idem_generation_3, idem_kept});
$subscriber->safe_psql('postgres', outcome_function() . qq{
	DROP EXTENSION idem_inbox;
	CREATE EXTENSION idem_inbox;
	CREATE SUBSCRIPTION part CONNECTION '$connstr' PUBLICATION part});
foreach my $step ([ ring => '55000|55000' ], [ generation_2 => 'duplicate|55000' ],
	[ stream => 'duplicate|duplicate' ])
{
	my ($table, $expected) = @$step;

	$publisher->safe_psql('postgres', "ALTER PUBLICATION part ADD TABLE idem_$table");
	refresh();
	is($subscriber->safe_psql('postgres', $calls), $expected, "a partial publication, after adding idem_$table");
}

# The subscriber's own list of copied tables does not vouch for a further copy.
my $onward = $subscriber->connstr . ' dbname=postgres';
$subscriber->safe_psql('postgres', 'CREATE PUBLICATION onward FOR TABLE idem_consumer, idem_manifest');
$publisher->safe_psql('postgres', 'CREATE DATABASE third');
$publisher->safe_psql('third', outcome_function() . qq{
	CREATE EXTENSION idem_inbox;
	CREATE SUBSCRIPTION onward CONNECTION '$onward' PUBLICATION onward});
$publisher->wait_for_subscription_sync($subscriber, 'onward', 'third');
is($publisher->safe_psql('third', "DROP SUBSCRIPTION onward; $calls"), '55000|55000', 'a partial copy of a subscriber');

$subscriber->safe_psql('postgres', 'ALTER SYSTEM SET idem_inbox.worker = off');
$subscriber->restart;
$publisher->safe_psql('postgres', 'ALTER PUBLICATION part DROP TABLE idem_stream');
refresh();
is($subscriber->safe_psql('postgres', pass_days_sql() . $calls),
	'duplicate|55000', 'maintenance notices a table that left the subscription');
foreach my $table (qw(idem_kept idem_generation_1))
{
	$publisher->safe_psql('postgres', "ALTER PUBLICATION part DROP TABLE $table");
	refresh();
	$publisher->safe_psql('postgres', claim_sql($table, 'd'));
	$publisher->wait_for_catchup('part');
	is($subscriber->safe_psql('postgres', 'SELECT problem FROM idem_load_problem()'),
		"table $table was not loaded", "so does the next replicated record: $table");
}

# A subscription that began under version 1.0 lacks the new tables.
my $old = q{DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox VERSION '1.0';};
$subscriber->safe_psql('postgres', "DROP SUBSCRIPTION part; $old");
$publisher->safe_psql('postgres', $old . claim_sql('m', 'd'));
$subscriber->safe_psql('postgres', "CREATE SUBSCRIPTION part CONNECTION '$connstr' PUBLICATION move");
$subscriber->wait_for_subscription_sync($publisher, 'part');
IdemTest::poll($subscriber, q{SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel});
is( $subscriber->safe_psql('postgres', q{
		BEGIN;
		UPDATE pg_subscription_rel SET srsubstate = 's' WHERE srrelid = 'idem_kept'::regclass;
		ALTER EXTENSION idem_inbox UPDATE;
		SELECT problem FROM idem_load_problem();
		ROLLBACK}),
	'table idem_stream was not loaded', 'a synchronized table counts before it is marked ready');
$_->safe_psql('postgres', 'ALTER EXTENSION idem_inbox UPDATE') foreach $subscriber, $publisher;
$publisher->safe_psql('postgres', q{SELECT idem_claim_position('s', 1, 'd')});
is($subscriber->safe_psql('postgres', $calls), 'duplicate|55000', 'after an update, streams are refused');
refresh();
is($subscriber->safe_psql('postgres', 'DROP SUBSCRIPTION part;' . pass_days_sql() . $calls),
	'duplicate|duplicate', 'until the subscription is refreshed');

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

$_->stop foreach $subscriber, $publisher;
done_testing();
