# Logical replication of the inbox, as for moving a database to another server
# without stopping: what was claimed on the publisher is a duplicate on the
# subscriber, also for sessions that are there already.
#
# Subject: backup
# Depth: quick
# Tags: clock

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(pass_days_sql);
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $publisher = IdemTest::new_node(
	'publisher',
	init => { allows_streaming => 'logical' },
	conf => ['autovacuum = off']);
my $subscriber = IdemTest::new_node('subscriber', conf => ['autovacuum = off']);

my @tables = split /\n/, $publisher->safe_psql('postgres', q{
	SELECT relname FROM pg_extension, pg_class c WHERE c.oid = ANY (extconfig) AND relkind = 'r'});

# Both servers state the retention in idem_manifest, hence DISTINCT.
sub contents
{
	my ($node) = @_;

	return $node->safe_psql('postgres', join ';', 'SELECT * FROM idem_check()',
		map { qq{SELECT DISTINCT '$_', t::text COLLATE "C" FROM $_ t ORDER BY 2} } @tables, 'idem_inbox');
}

# Records of all kinds under ids of their own.
sub fill
{
	my ($batch) = @_;

	$publisher->safe_psql(
		'postgres', qq{
		SELECT idem_claim('$batch plain', 'inventory.reserve', '\\x01');
		SELECT idem_claim('$batch plain', 'inventory.reserve', '\\x02');
		SELECT idem_begin('$batch half', 'mail.confirm');
		SELECT idem_begin('$batch done', 'mail.confirm');
		SELECT idem_complete('$batch done', 'mail.confirm', '{"to": "me"}');
		SELECT idem_begin('$batch undone', 'mail.confirm');
		SELECT idem_abandon('$batch undone', 'mail.confirm');
		SELECT idem_begin('$batch resolved', 'mail.confirm');
		SELECT idem_settle('$batch resolved', 'mail.confirm', 'attempt 1', 'complete')});
	return;
}

# A session of the subscriber that is there all the time.
my $session = $subscriber->background_psql('postgres');

# Check that the subscriber has what the publisher has, and that its session
# answers by it; claims are rolled back, or they would be in the way.
sub check_subscriber
{
	my ($when, %known) = @_;
	my $batches = join ',', sort keys %known;

	$publisher->wait_for_catchup('move');
	is(contents($subscriber), contents($publisher), "$when: the rows are there");
	is( $session->query_safe(qq{
		BEGIN;
		SELECT b, idem_claim(b || ' plain', 'inventory.reserve'),
			   (idem_begin(b || ' half', 'mail.confirm')).outcome,
			   (idem_begin(b || ' done', 'mail.confirm')).outcome,
			   idem_begin(b || ' undone', 'mail.confirm')
		FROM unnest('{$batches}'::text[]) b;
		ROLLBACK}),
		join("\n", map { "$_|$known{$_}" } sort keys %known),
		"$when: a session knows them");
	return;
}

my $all = 'duplicate|needs_reconciliation|duplicate|(claimed,2)';
my $left = 'claimed|needs_reconciliation|claimed|(claimed,1)';

# Transaction ids of the publisher lie far beyond those of the subscriber.
$publisher->safe_psql(
	'postgres', q{
	DO $$
	BEGIN
		FOR i IN 1 .. 3000 LOOP
			PERFORM pg_current_xact_id();
			COMMIT;
		END LOOP;
	END $$});

fill('first');
$publisher->safe_psql('postgres', pass_days_sql(10));

# The session learns that there is nothing, and keeps that in mind.
is( $session->query_safe(q{
	SELECT idem_claim('first plain', 'inventory.reserve');
	SELECT idem_forget('first plain', 'inventory.reserve');
	DELETE FROM idem_consumer}),
	"claimed\nt", 'the subscriber knows nothing at first');

$publisher->safe_psql('postgres',
	'CREATE PUBLICATION move FOR TABLE '
	  . join(', ', @tables));
$subscriber->safe_psql('postgres',
	    q{CREATE SUBSCRIPTION move CONNECTION '}
	  . $publisher->connstr
	  . q{ dbname=postgres' PUBLICATION move});
$subscriber->wait_for_subscription_sync($publisher, 'move');
check_subscriber('after the copy', first => $all);

# Another session, which takes no part in the next two steps.
my $sleeper = $subscriber->background_psql('postgres');
is( $sleeper->query_safe(q{SELECT idem_claim('first plain', 'inventory.reserve')}),
	'duplicate',
	'another session knows them');

fill('second');
check_subscriber('rows', first => $all, second => $all);
foreach my $batch (qw(third other another))
{
	$publisher->safe_psql('postgres', pass_days_sql());
	fill($batch);
}
$publisher->safe_psql('postgres', pass_days_sql());
is($publisher->safe_psql('postgres', 'SELECT count(group_id) > 0 FROM idem_segments'), 't', 'segments are merged');
check_subscriber('packed and merged', first => $all, second => $all, third => $all);
is( $sleeper->query_safe(q{SELECT idem_claim('third plain', 'inventory.reserve')}),
	'duplicate', 'the other session knows where to look');
$sleeper->quit;

$publisher->safe_psql('postgres', q{
	UPDATE idem_quarantine SET dismissed_at = last_at - interval '100 years' WHERE message_id = 'first plain';
	SELECT idem_forget('other plain', 'inventory.reserve');} . pass_days_sql(5));
check_subscriber('expired and forgotten',
	first => $left, second => $all, other => $all =~ s/duplicate/claimed/r, third => $all);

# The session has the consumers in its cache.
is( $session->query_safe(q{
	SELECT idem_seen('third plain', 'inventory.reserve'),
		   idem_seen('third plain', 'stock.reserve')}),
	't|f', 'a consumer\'s name');
$publisher->safe_psql(
	'postgres', q{
	UPDATE idem_consumer SET name = 'stock.reserve'
	WHERE name = 'inventory.reserve'});
$publisher->wait_for_catchup('move');
is( $session->query_safe(q{
	SELECT idem_seen('third plain', 'inventory.reserve'),
		   idem_seen('third plain', 'stock.reserve')}),
	'f|t', 'changes in a session of the subscriber');
$publisher->safe_psql(
	'postgres', q{
	UPDATE idem_consumer SET name = 'inventory.reserve'
	WHERE name = 'stock.reserve'});
$publisher->safe_psql('postgres',
	q{SELECT idem_register('mail.confirm', lease => '1 year')});
$publisher->wait_for_catchup('move');
is( $session->query_safe(q{
	BEGIN;
	SELECT (idem_begin('lease', 'mail.confirm')).outcome;
	SELECT (idem_begin('lease', 'mail.confirm')).outcome;
	ROLLBACK}),
	"claimed\nin_progress", 'and so does its lease');

# The move: consumers go over to the subscriber.
fill('fourth');
check_subscriber('before the move',
	second => $all, third => $all,
	fourth => 'duplicate|in_progress|duplicate|(claimed,2)');
$publisher->safe_psql('postgres', 'SELECT pg_current_xact_id()');
$subscriber->safe_psql('postgres', 'DROP SUBSCRIPTION move');
$publisher->stop;

is($subscriber->safe_psql('postgres', pass_days_sql(8) . q{SELECT idem_seen('third plain', 'inventory.reserve')}),
	't', 'the move expires nothing early');
$subscriber->safe_psql('postgres', pass_days_sql(2));
is( $session->query_safe(q{
	SELECT b, idem_claim(b || ' plain', 'inventory.reserve'),
		   (idem_begin(b || ' half', 'mail.confirm')).outcome,
		   (idem_begin(b || ' done', 'mail.confirm')).outcome
	FROM unnest('{third,fourth}'::text[]) b}),
	join("\n",
		'third|claimed|needs_reconciliation|claimed',
		'fourth|duplicate|in_progress|duplicate'),
	'expiry goes on on the subscriber');

# Logical replication leaves sequences out.
is( scalar $subscriber->psql(
		'postgres', q{SELECT idem_claim('new', 'new.consumer')},
		on_error_die => 0),
	0,
	'a new consumer gets a number of its own');
$session->quit;

$subscriber->stop;
done_testing();
