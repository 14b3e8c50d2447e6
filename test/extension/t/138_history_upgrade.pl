# What is packed depends on the version of the SQL objects and on the encoding.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	init => { extra => [ '--encoding=UTF8', '--locale=C' ] });

# Packs 200 results; returns the versions of all blocks, and how many results are intact.
sub pack_results
{
	my ($first) = @_;

	return $node->safe_psql('postgres', qq{
		SELECT count(idem_claim(i, 'c')), count(idem_complete(i, 'c', to_jsonb(repeat(i::text, 100))))
		FROM generate_series($first, $first + 199) i \\gset
		SELECT idem_pack() \\gset
		SELECT array_agg(DISTINCT get_byte(data, 0)) FROM idem_history_block;
		SELECT count(*) FROM idem_inbox
		WHERE result = to_jsonb(repeat(message_id, 100)) AND received_at < now() AND idem_seen(message_id, 'c');
		SELECT * FROM idem_check()});
}

$node->safe_psql('postgres', q{CREATE EXTENSION idem_inbox VERSION '1.2'});
is(pack_results(1), "{1}\n200", 'the objects of 1.2 get the format of 1.2');
$node->safe_psql('postgres', 'ALTER EXTENSION idem_inbox UPDATE');
is(pack_results(201), "{1,2}\n400", 'after the update, new blocks are compressed and old ones are read');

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
