# A million streams, as with one version number per entity.
#
# Subject: stream
# Depth: all
# Tags: host

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use Test::More;

my $streams = 1_000_000;
my $node = IdemTest::new_node('main', conf => ['shared_buffers = 128MB']);

my ($claimed, $bytes) = split /\n/, $node->safe_psql('postgres', <<"SQL");
BEGIN;
SELECT count(*) FROM generate_series(1, $streams) i
WHERE idem_claim_position('order-' || i, i % 3, 'c', after => -1) = 'claimed';
SELECT sum(total_bytes) FROM pg_backend_memory_contexts;
COMMIT;
SQL
is($claimed, $streams, 'each stream takes its first version');
cmp_ok($bytes, '<', 200 * $streams, 'the transaction keeps only a small entry per claim');

is($node->safe_psql('postgres', <<"SQL"), "0|out_of_order\n1|claimed\n2|duplicate", 'each has its own order');
SELECT DISTINCT i % 3, idem_claim_position('order-' || i, 2, 'c', after => 1)
FROM generate_series(1, $streams, 7) i ORDER BY 1
SQL

$node->safe_psql('postgres', q{CALL idem_unregister('c')});
is($node->safe_psql('postgres', 'SELECT count(*) FROM idem_stream'),
	0, 'all are removed with their consumer');

$node->stop;
done_testing();
