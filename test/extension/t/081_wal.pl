# With random ids and checkpoints, a full inbox writes about a tenth of a table's
# WAL, packing and vacuuming included.  This is bench/wal.sh in small: 250
# messages and five minutes on the inbox's clock between two checkpoints.
#
# Subject: claim
# Depth: all

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my ($between, $checkpoints) = (250, 28);

# Data checksums, the default since PostgreSQL 18, add WAL; bench/wal.sh measures how much.
my $node = IdemTest::new_node('main',
	init => { no_data_checksums => 1 },
	conf => [ 'autovacuum = off', 'full_page_writes = on', 'wal_compression = off',
		'checkpoint_timeout = 1d', 'max_wal_size = 1GB', 'log_statement = none' ]);

IdemTest::create_maintenance_loop($node);
$node->safe_psql('postgres', <<'SQL');
CREATE TABLE tuned_inbox AS
	SELECT md5(i::text)::uuid AS id, now() AS received_at, 1::smallint AS consumer FROM generate_series(-300000, -1) i;
ALTER TABLE tuned_inbox ADD PRIMARY KEY (consumer, id) WITH (fillfactor = 70);
SQL

# Segments of the size that this rate leads to.
$node->safe_psql('postgres', <<'SQL');
DO $$
BEGIN
	FOR segment IN 1 .. 30 LOOP
		PERFORM idem_claim(md5((-segment * 1500 - i)::text)::uuid, 'c') FROM generate_series(1, 1500) i;
		COMMIT;
		CALL test.pack();
		COMMIT;
		CALL test.maintain();
	END LOOP;
END $$;
SQL

sub wal_per_message
{
	my ($claim, $upkeep) = @_;

	return $node->safe_psql('postgres', <<"SQL");
DO \$\$
DECLARE
	total numeric := 0;
	before pg_lsn;
BEGIN
	FOR n IN 0 .. $checkpoints - 1 LOOP
		CALL test.advance_clock('5 min');
		COMMIT;
		CHECKPOINT;
		before := pg_current_wal_insert_lsn();
		FOR i IN n * $between + 1 .. (n + 1) * $between LOOP
			$claim;
			COMMIT;
		END LOOP;
		$upkeep;
		total := total + (pg_current_wal_insert_lsn() - before);
	END LOOP;
	PERFORM set_config('test.total', total::text, false);
END \$\$;
SELECT round(current_setting('test.total')::numeric / ($checkpoints * $between));
SQL
}

my $ours = wal_per_message(q{PERFORM idem_claim(md5(i::text)::uuid, 'c')},
	'FOR minute IN 1 .. 5 LOOP CALL test.maintain(); END LOOP');
my $theirs = wal_per_message('INSERT INTO tuned_inbox VALUES (md5(i::text)::uuid, now(), 1) ON CONFLICT DO NOTHING',
	'NULL');

cmp_ok($node->safe_psql('postgres', 'SELECT sum(records) - 30 * 1500 FROM idem_segments'),
	'>=', $checkpoints * $between * 3 / 4, 'maintenance has packed most of the messages');

# Measured: 0.106, against a table that is small and never cleaned up.
cmp_ok($ours, '<=', 0.12 * $theirs, "$ours bytes of WAL per message; the table writes $theirs");

$node->stop;
done_testing();
