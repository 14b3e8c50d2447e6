# Copies of a message race on a publisher.  The loser leaves nothing in the
# change stream, so the subscriber ends up with the same rows.
#
# Subject: claim
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $publisher = IdemTest::new_node('publisher', init => { allows_streaming => 'logical' });
my $subscriber = IdemTest::new_node('subscriber');
my $source = $publisher->connstr . ' dbname=postgres';

$publisher->safe_psql('postgres', q{
	SELECT idem_register('c');
	CREATE SEQUENCE n;
	CREATE PUBLICATION p FOR ALL TABLES});
$subscriber->safe_psql('postgres',
	"CREATE SUBSCRIPTION s CONNECTION '$source' PUBLICATION p WITH (disable_on_error)");
$subscriber->wait_for_subscription_sync($publisher, 's');

sub same_rows
{
	my ($name) = @_;
	my $rows = 'SELECT count(*), md5(string_agg(i::text, NULL ORDER BY message_id)) FROM idem_inbox i';

	$publisher->safe_psql('postgres', "SELECT idem_claim('$name', 'c')");
	IdemTest::poll($subscriber, "SELECT idem_seen('$name', 'c') OR NOT subenabled FROM pg_subscription");
	is($subscriber->safe_psql('postgres', $rows), $publisher->safe_psql('postgres', $rows), $name);
	return;
}

# If the second copy could commit first, the first one's INSERT would conflict
# on the subscriber.
my $first = $publisher->background_psql('postgres');
$first->query_safe(q{BEGIN; SELECT idem_claim('m', 'c'), idem_release('m', 'c')});
is($publisher->safe_psql('postgres', q{SELECT idem_claim('m', 'c', max_wait => '0')}),
	'busy', 'a released message is held until its transaction ends');
$first->query_safe('COMMIT');
is($publisher->safe_psql('postgres', q{SELECT idem_claim('m', 'c')}), 'claimed', 'and is free afterwards');
same_rows('after a release');

$publisher->pgbench('-n -c 6 -j 2 -t 500 --random-seed=1', 0, [qr{3000/3000}], [], 'racing claims', {
	'single@50' => q{SELECT idem_claim(nextval('n') / 3, 'c')},
	'pack@1' => q{SELECT idem_pack()},
	'batch@50' => q{SELECT count(*) FROM nextval('n') n, idem_claim_many(ARRAY[n / 3, n / 3 + 1], 'c')}});
same_rows('after racing claims');

# A trigger stops one copy between its lookup and its insert, so it surely loses.
$publisher->safe_psql('postgres', q{
	CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END';
	CREATE TRIGGER pause BEFORE INSERT ON idem_record FOR EACH ROW EXECUTE FUNCTION pause()});
my $loser = $publisher->background_psql('postgres');
$first->query_safe('BEGIN; SELECT pg_advisory_xact_lock(1)');
$loser->query_until(qr/started/, "\\echo started\nSELECT idem_claim('raced', 'c');\n");
IdemTest::poll($publisher, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'advisory'});
is($first->query_safe(q{SELECT idem_claim('raced', 'c'); COMMIT}), 'claimed', 'the winner');
is($loser->query_safe(''), 'duplicate', 'the loser');
same_rows('after a lost insert');

$_->quit foreach $first, $loser;
$_->stop foreach $subscriber, $publisher;
done_testing();
