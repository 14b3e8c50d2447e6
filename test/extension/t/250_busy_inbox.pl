# What claims and maintenance meet in a busy inbox: large backlogs, and other sessions' locks.
#
# Subject: claim maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use Test::More;

my $node = IdemTest::new_node('main',
	init => { allows_streaming => 1, extra => [ '--encoding=UTF8', '--locale=C' ] },
	preload => 1,
	conf => [
		'autovacuum = off', 'shared_buffers = 64MB',
		'idem_inbox.worker = off', 'idem_inbox.max_failing = 3'
	]);
IdemTest::create_maintenance_loop($node);
my $other = $node->background_psql('postgres');

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

# Runs the query while another transaction holds the statement's locks.
sub during
{
	my ($statement, $query) = @_;

	$other->query_safe("BEGIN; $statement");
	my $answer = sql("SET lock_timeout = '1 min'; $query");
	$other->query_safe('ROLLBACK');
	return $answer;
}

sub claim_position
{
	my ($position) = @_;

	return "SELECT idem_claim_position('s', $position, 'reader', after => -1, max_wait => '10 ms')";
}

# This backlog exceeds SPARSE_MAX_ROWS and SPARSE_MIN_BLOCKS.
sql(q{
	BEGIN;
	SELECT idem_claim('result', 'c');
	SELECT idem_complete('result', 'c', '[1]');
	COMMIT;
	SELECT count(idem_claim(md5(i::text), 'c')) FROM generate_series(1, 210000) i});
cmp_ok(sql(q{SELECT pg_relation_size('idem_record') / 8192}), '>', 2048, 'the backlog is large');
sql('CALL test.maintain()');
is(sql('SELECT count(*) FROM idem_record'), 0, 'maintenance packs all of it');
is(sql('SELECT count(*) FROM idem_inbox'), 210_001, 'every record remains');
is(sql(q{SELECT idem_result('result', 'c')}), '[1]', 'the result remains');
is(sql(q{SELECT DISTINCT idem_claim(md5(i::text), 'c') FROM generate_series(1, 210000, 210) i}),
	'duplicate', 'copies are duplicates');

sql(q{
	CALL test.truncate_inbox();
	SELECT idem_fail('open', 'c', 'bug', 'x'), idem_fail('m', 'c', 'bug', 'x');
	SELECT idem_settle('m', 'c', 'letter', 'dismiss');
	INSERT INTO idem_resolution
	SELECT r.* FROM idem_resolution d, generate_series(1, 51000) i,
		jsonb_populate_record(d, jsonb_build_object('message_id', i)) r;
	SELECT idem_age('40 days');
	SELECT idem_maintain()});
is(sql('SELECT count(*) BETWEEN 1 AND 50000 FROM idem_resolution'),
	't', 'one step deletes only some of many old decisions');
sql('CALL test.maintain()');
is(sql('SELECT count(*) FROM idem_resolution'), 0, 'the next steps delete the rest');
is(sql('SELECT message_id FROM idem_letter'), 'open', 'the open letter remains');

sql(q{CALL test.truncate_inbox(); SELECT idem_claim('old', 'c');
	SELECT idem_age('40 days'); SELECT idem_claim('new', 'c')});
during('LOCK idem_letter', 'CALL test.maintain()');
is(sql('SELECT message_id FROM idem_inbox'), 'new', 'records expire while the letters are locked');

foreach my $statement ('LOCK idem_record IN SHARE UPDATE EXCLUSIVE MODE',
	'ALTER INDEX idem_record_pkey SET (fillfactor = 80)')
{
	sql(q{CALL test.truncate_inbox(); SELECT idem_claim('packed', 'c'); SELECT idem_pack()});
	is(during($statement, 'SELECT idem_maintain()'), 'waiting', "a vacuum gives way to $statement");
	is(sql('SELECT idem_maintain()'), 'vacuumed', 'and happens afterwards');
}

is(during(q{SELECT idem_register('reader')}, claim_position(1)),
	'busy', 'a position is busy while its consumer is being registered');
sql(q{SELECT idem_register('reader')});
is(sql(claim_position(1)), 'claimed', 'and is claimed afterwards');
foreach my $statement ('LOCK idem_consumer', 'SELECT FROM idem_stream FOR UPDATE', claim_position(2))
{
	is(during($statement, claim_position(2)), 'busy', "the next one is busy during $statement");
}
is(sql(claim_position(2)), 'claimed', 'and is claimed afterwards');
$other->quit;

sql("BEGIN; SELECT idem_claim('failing $_', 'c'); ROLLBACK") foreach 1 .. 4;
is(sql(q{SELECT string_agg(message_id::text, ', ' ORDER BY message_id::text) FROM idem_failing}),
	'failing 2, failing 3, failing 4', 'of messages that have failed equally often, the oldest leaves a full list');

IdemTest::await_no_standby($node);
my $copy = q{SELECT idem_claim('packed', 'c', max_wait => '10 ms')};
IdemTest::poll($node, "SELECT ($copy) = 'busy'");
is(sql("SET synchronous_commit = off; $copy"),
	'duplicate', 'a packed duplicate waits for no standby with synchronous_commit off');
is(sql(claim_position(2)), 'busy', 'a duplicate position waits for the standby');

$node->stop;
done_testing();
