# With autovacuum off, the worker alone packs, vacuums, merges and expires.  It
# waits for no lock, and returns the space of a backlog.
#
# Subject: worker
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Utils;
use Test::More;

# VACUUM skips a page that another process has pinned to write or evict it, and cannot truncate it then.
my $node = new_worker_node('alone', 'autovacuum = off', 'bgwriter_lru_maxpages = 0', 'shared_buffers = 256MB');
my $session = $node->background_psql('postgres');
my $pid = $session->query_safe('SELECT pg_backend_pid()');
my $size = q{pg_relation_size('idem_record')};
my $vacuumed = 'SELECT vacuum_after IS NULL FROM idem_ring';

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

# Claims records that are old enough to be packed.  They are aged first, because
# idem_age() would leave a dead version of each row.
sub claim
{
	my ($prefix, $count) = @_;

	sql(qq{
		BEGIN;
		SELECT idem_age('1 hour');
		INSERT INTO idem_record (received_at, completed_at, consumer_id, message_id)
		SELECT now() - interval '1 hour', now() - interval '1 hour', 1, '$prefix' || i
		FROM generate_series(1, $count) i;
		COMMIT});
	return;
}

sub waits_for
{
	my ($step, $kind, $pattern) = @_;

	return $node->poll_query_until('postgres',
		"SELECT next_step ~ '$step' AND wait_kind = '$kind' AND waits_for ~ '$pattern' FROM idem_generation WHERE role = 'current'");
}

sql(q{SELECT idem_begin('unfinished', 'c', lease => '1 year')});
claim('first-', 5000);
my $first_size = sql("SELECT $size");
is(wait_for_packing($node, 'postgres'), 5000, 'the worker packs');
foreach my $round (1 .. 4)
{
	IdemTest::poll($node, $vacuumed);
	claim("$round-", 1000);
	wait_for_packing($node, 'postgres');
}
is(sql("SELECT $size"), $first_size, 'it vacuums, so that new rows reuse the space');
ok($node->poll_query_until('postgres', 'SELECT count(group_id) = 4 FROM idem_segments'), 'it merges');

$session->query_safe('BEGIN; LOCK idem_history_filter IN SHARE MODE');
IdemTest::create_maintenance_loop($node);
sql(q{CALL test.advance_clock('30 days')});
ok(waits_for('.', 'lock', "^lock held by pid $pid\$"), 'idem_generation names the holder of a lock');
is(sql(q{SET lock_timeout = '10s'; SELECT idem_maintain(), idem_claim('1-1', 'c', max_wait => '0')}),
	'waiting|duplicate', 'which neither a step nor a claim waits for');
$session->query_safe('COMMIT');
IdemTest::poll($node, 'SELECT NOT EXISTS (SELECT FROM idem_history_segment)');
is(sql(q{SELECT message_id FROM idem_inbox; SELECT expired FROM idem_stats}),
	"unfinished\n9000", 'it expires all but the unfinished record');

IdemTest::poll($node, $vacuumed);
set_conf($node, 'idem_inbox.worker', 'off');
IdemTest::poll($node, q{
	SELECT array_agg(query) = '{idem_inbox.worker is off}' FROM pg_stat_activity
	WHERE backend_type LIKE 'idem_inbox%'});

# Some snapshot is always older than the latest packing.
sql(q{SELECT idem_claim('early', 'c'); SELECT idem_pack()});
$session->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
sql(q{SELECT idem_claim('late', 'c'); SELECT idem_pack()});
is(sql('SELECT idem_maintain()'), 'vacuumed', 'a snapshot does not delay the vacuuming of earlier packings');
$session->query_safe('COMMIT');

# One row per page makes a backlog of 128 MB cheap.
sql('ALTER TABLE idem_record SET (fillfactor = 10)');
claim('x' x 400, 16_500);
$session->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
set_conf($node, 'idem_inbox.worker', 'on');
is(wait_for_packing($node, 'postgres'), 16_502, 'a restarted worker packs the backlog');
ok(waits_for('vacuum', 'transaction', "^transaction of pid $pid,"), 'idem_generation names the holder of a snapshot');
is($session->query_safe('SELECT count(*) FROM idem_record'), 16_501, 'who still sees the rows');
cmp_ok(sql("SELECT $size"), '>', 128 * 1024 * 1024, 'so the table stays large');
$session->query_safe('COMMIT');
IdemTest::poll($node, $vacuumed);
cmp_ok(sql("SELECT $size"), '<=', $first_size, 'and shrinks afterwards');
is(sql('SELECT count(*) FROM idem_inbox; SELECT * FROM idem_check()'), 16_503, 'with no record lost');

$session->quit;
$node->stop;
is(errors_in_log($node), '', 'no error in the log');
done_testing();
