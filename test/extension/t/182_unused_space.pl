# The hint of idem_health() returns the space that a backlog has left, and leaves no setting behind.
#
# Subject: health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $finding = q{FROM idem_health() WHERE detail ~ 'unused space'};

# One row per page makes 128 MB cheap.  The last row keeps vacuum from truncating the table.
$node->safe_psql('postgres', q{
	SELECT idem_register('c');
	ALTER TABLE idem_record SET (fillfactor = 10);
	BEGIN;
	SELECT count(idem_claim(repeat('x', 400) || n, 'c')) FROM generate_series(1, 17000) n;
	ROLLBACK;
	SELECT idem_begin('last', 'c');
	SELECT idem_maintain();
	SELECT pg_stat_force_next_flush();
	VACUUM idem_record});
is($node->safe_psql('postgres', "SELECT count(*) $finding"), 1, 'the unused space is reported');
is( $node->safe_psql('postgres', q{
		BEGIN ISOLATION LEVEL SERIALIZABLE;
		SELECT count(*) FROM idem_inbox;
		SELECT locktype FROM pg_locks WHERE mode = 'SIReadLock' AND relation = 'idem_record'::regclass}),
	"1\nrelation", 'only maintenance skips it, because a query needs its predicate lock');

is($node->safe_psql('postgres', "SELECT hint $finding \\gexec\nSHOW lock_timeout"),
	'0', 'the hint leaves the session as it was');
is($node->safe_psql('postgres', "SELECT count(*) $finding; SELECT message_id FROM idem_inbox"),
	"0\nlast", 'and returns the space, with no record lost');

# The primary key of idem_record says nothing about the pages of an old table.
is( $node->safe_psql('postgres', q{
		ALTER TABLE idem_kept SET (fillfactor = 10);
		INSERT INTO idem_kept (received_at, completed_at, consumer_id, message_id)
		SELECT now(), now(), 1, repeat('x', 400) || n FROM generate_series(1, 2100) n;
		SELECT FROM idem_pack();
		SELECT (SELECT count(*) FROM idem_kept), count(*) FROM idem_inbox}),
	'0|2101', 'a large old table is drained whole');

$node->stop;
done_testing();
