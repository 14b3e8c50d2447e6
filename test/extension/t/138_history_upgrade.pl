# Results are packed whole, and text only if its encoding is known.
#
# Subject: history
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	init => { extra => [ '--encoding=UTF8', '--locale=C' ] });

is( $node->safe_psql('postgres', q{
		CREATE EXTENSION idem_inbox;
		SELECT count(idem_claim(i, 'c')), count(idem_complete(i, 'c', to_jsonb(repeat(i::text, 100))))
		FROM generate_series(1, 200) i \gset
		SELECT idem_pack() \gset
		SELECT array_agg(DISTINCT get_byte(data, 0)) FROM idem_history_block;
		SELECT count(*) FROM idem_inbox
		WHERE result = to_jsonb(repeat(message_id, 100)) AND received_at < now() AND idem_seen(message_id, 'c');
		SELECT * FROM idem_check()}),
	"{2}\n200", 'results are packed in the compressed format');

# pg_dump -E gives the bytes of a SQL_ASCII database their encoding.
$node->safe_psql('postgres', q{CREATE DATABASE old ENCODING 'SQL_ASCII' TEMPLATE template0; CREATE DATABASE new});
is( $node->safe_psql('old', q{
		CREATE EXTENSION idem_inbox;
		SELECT count(idem_claim(id, 'c')) FROM unnest(ARRAY[E'caf\xe9', 'result', 'ascii']) id;
		SELECT idem_claim('ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid, 'c'), idem_forget('result', 'c'),
			   idem_claim('result', 'c'), idem_complete('result', 'c', E'"Ren\xe9"');
		SELECT idem_pack()}) =~ s/.*\n//sr,
	'2', 'only ASCII is packed');
my $dump = "$PostgreSQL::Test::Utils::tmp_check/old.sql";
$node->command_ok([ 'pg_dump', '-E', 'LATIN1', '-f', $dump, 'old' ], 'dump');
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-f', $dump, 'new' ], 'restore');
is( $node->safe_psql('new', q{
		SELECT idem_claim(U&'caf\00e9', 'c'), idem_claim('ascii', 'c'), result #>> '{}' = U&'Ren\00e9'
		FROM idem_status('result', 'c')}),
	'duplicate|duplicate|t', 'ids and results survive the conversion');

$node->stop;
done_testing();
