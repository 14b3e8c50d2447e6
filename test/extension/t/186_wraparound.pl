# Claims, packing, vacuuming and expiry while transaction ids wrap around.  Packed
# blocks and the state of maintenance store such ids, which no vacuum freezes.
#
# Subject: maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

# How many of a consumer's first messages are claimed.
sub claimed
{
	my ($consumer, $count, $isolation) = @_;

	return sql(qq{
		BEGIN ISOLATION LEVEL @{[ $isolation // 'READ COMMITTED' ]};
		SELECT count(*) FILTER (WHERE idem_claim(n, '$consumer') = 'claimed') FROM generate_series(1, $count) n;
		COMMIT});
}

# Old rows start an autovacuum although it is off, and a step would wait for that.
sub freeze
{
	system_or_bail('vacuumdb', '--all', '--freeze', '--quiet', '-h', $node->host, '-p', $node->port);
	IdemTest::poll($node, q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'autovacuum worker')});
	return;
}

# A server refuses ids that are two billion ahead of its unfrozen rows.
sub skip_to
{
	my ($xid) = @_;

	freeze();
	$node->stop;
	system_or_bail('pg_resetwal', '-x', $xid, $node->data_dir);

	# A file of the commit log has 32 pages, for 2**20 transactions.
	append_to_file(sprintf('%s/pg_xact/%04X', $node->data_dir, $xid / 2**20), "\0" x 2**18);
	$node->start;
	return;
}

IdemTest::create_maintenance_loop($node);
sql('ALTER DATABASE template0 ALLOW_CONNECTIONS true');
claimed('packed', 6000);
sql(q{SELECT idem_pack(); SELECT idem_forget(5, 'packed')});
claimed('rows', 100);
skip_to($_) foreach 1_500_000_000, 3_000_000_000, 2**32 - 300;
freeze();

is(sql('SELECT txid_current() >> 32'), 0, 'the ids are about to wrap around');
is( sql(q{
		CREATE TABLE outcome (expected text, actual text);
		DO $$
		BEGIN
			FOR n IN 1 .. 700 LOOP
				INSERT INTO outcome VALUES ('claimed', idem_claim(n, 'new')), ('duplicate', idem_claim(6 + n, 'packed')),
										   ('duplicate', idem_claim(1 + n % 100, 'rows'));
				COMMIT;
				INSERT INTO outcome VALUES ('duplicate', idem_claim(1 + n / 2, 'new'));
				COMMIT;
				IF n % 47 = 0 THEN
					PERFORM idem_pack();
					COMMIT;
					INSERT INTO outcome VALUES ('true', idem_maintain() <> 'waiting');
					COMMIT;
				END IF;
			END LOOP;
		END $$;
		SELECT count(*), count(*) FILTER (WHERE actual <> expected) FROM outcome}),
	'2814|0', 'each claim and each step is right meanwhile');
is(sql('SELECT txid_current() >> 32'), 1, 'they have wrapped around');

is(claimed('packed', 6000), 1, 'only the forgotten message is claimed again');
is(claimed('rows', 100) + claimed('new', 700, 'SERIALIZABLE'), 0, 'all others are duplicates');
is(sql('CALL test.maintain(); SELECT vacuum_after IS NULL FROM idem_ring; SELECT * FROM idem_check()'),
	't', 'no vacuum is pending, and the history is sound');
is(sql(q{CALL test.maintain('16 days'); SELECT count(*) FROM idem_inbox}), 0, 'the records expire');

$node->stop;
done_testing();
