# What a claim and a maintenance step read follows their work, and not the inbox's
# age or a backlog that it once had.
#
# Subject: maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main',
	conf => [ 'autovacuum = off', 'full_page_writes = off', 'shared_buffers = 8MB', 'log_statement = none' ]);
my $catch_up = q{DO $$ BEGIN WHILE idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END $$;};
my $claim = q{SELECT idem_claim(gen_random_uuid(), 'c');};

sub sql
{
	my @statements = @_;

	return $node->safe_psql('postgres', join "\n", @statements);
}

# SQL that counts the pages of these relations that the transaction has read.
sub pages_of
{
	my @relations = @_;

	return "SELECT sum(pg_stat_get_xact_blocks_fetched(r)) FROM unnest('{@{[ join ',', @relations ]}}'::regclass[]) r;";
}

sub pages_read
{
	my ($session, $statement, @relations) = @_;
	my @lines = split /\n/, $session->query_safe(
		join "\n", 'BEGIN;', pages_of(@relations), $statement, pages_of(@relations), 'COMMIT;');

	return $lines[-1] - $lines[0];
}

# Many segments
sql(map({ "SELECT count(idem_claim(md5('$_ ' || i), 'c')) FROM generate_series(1, 300) i; SELECT idem_pack();" } 1 .. 12),
	$catch_up);
my $session = $node->background_psql('postgres');
is(pages_read($session, q{SELECT idem_claim('first', 'c');}, 'idem_history_block_pkey'),
	0, "a session's first claim reads no index of blocks");
is(sql('SELECT idem_maintain()'), 'nothing', 'after a step that did nothing');
is(pages_read($session, $claim, 'idem_history_segment'), 0, 'the next claim does not read the segments again');
sql(q{SELECT idem_claim('later', 'c'); SELECT idem_pack();});
is($session->query_safe(q{SELECT idem_claim('later', 'c')}), 'duplicate', 'but it sees a new one');

# Two changes lead to the same summary, and the session has seen only the one that was rolled back.
sql(q{
	SELECT idem_claim('x', 'x'); SELECT idem_pack();
	SELECT idem_claim('y', 'y'); SELECT idem_pack();});
$session->query_safe(q{BEGIN; CALL idem_erase('x', everything => true); SELECT idem_seen('x', 'x'); ROLLBACK;});
sql(q{CALL idem_erase('y', everything => true)});
is($session->query_safe(q{SELECT idem_claim('x', 'x'), idem_claim('y', 'y')}),
	'duplicate|claimed', 'a change that was rolled back does not stay in the cache');

# A table that a backlog has left at 135 MB, with one row for each page
sql(q{
	CREATE EXTENSION pg_buffercache;
	CREATE TABLE orders AS SELECT repeat('x', 200) FROM generate_series(1, 5000);
	ALTER TABLE idem_record SET (fillfactor = 10);
	INSERT INTO idem_record (received_at, completed_at, consumer_id, message_id, detail)
	SELECT now(), now(), 1, i::text, to_jsonb(repeat('x', 500)) FROM generate_series(1, 17000) i;
	-- After this, the table's estimate of its rows stays far too high.
	DELETE FROM idem_record WHERE ctid < '(8000,0)';
	VACUUM idem_record;
	SELECT idem_pack();});
my $health = q{SELECT status, hint FROM idem_health() WHERE "check" = 'maintenance'};

# A claim is open at any time, as with a consumer whose handlers overlap.
my $orders_are_cached = q{
	SELECT count(*) * 8192 >= pg_relation_size('orders') FROM pg_buffercache
	WHERE relfilenode = pg_relation_filenode('orders')};
$session->query_safe("BEGIN; $claim");
sql(('SELECT count(*) FROM orders;') x 5);
is(sql('SELECT idem_maintain()'), 'vacuumed', 'the backlog is vacuumed');
is(sql($orders_are_cached), 't', "which leaves the application's pages in the cache");
$session->query_safe('COMMIT');
sql($catch_up);

cmp_ok(pages_read($session, 'SELECT idem_maintain();', 'idem_record'), '<', 20, 'a step skips the empty pages');
sql(q{SELECT idem_claim('low', 'c')});
is(sql('SELECT idem_pack(); SELECT count(*) FROM idem_record'), "2\n0", 'but finds the rows among them');

$session->query_safe("BEGIN; $claim");
sql($catch_up);
$session->query_safe('COMMIT');
my ($status, $hint) = split /\|/, sql($health);
is($status, 'warning', 'idem_health() reports the space');
is(sql($hint, $health), 'ok|', 'and its hint returns it');

$session->quit;
$node->stop;
done_testing();
