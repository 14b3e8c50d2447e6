# Whatever removes a consumer frees its slot in idem_stats.
#
# Subject: watch
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use Test::More;

my $node = IdemTest::new_node('main',
	preload => 1,
	conf => [ 'idem_inbox.max_consumers = 1', 'idem_inbox.worker = off', 'idem_inbox.naptime = 1' ]);

sub sql
{
	my ($query, $database) = @_;

	return $node->safe_psql($database // 'postgres', $query);
}

# Claims until the consumer has the only slot.
sub gets_slot
{
	my ($consumer, $after) = @_;

	ok( $node->poll_query_until('postgres', qq{
			SELECT idem_claim(gen_random_uuid(), '$consumer') \\gset
			SELECT count(*) = 1 FROM idem_stats WHERE consumer = '$consumer'}),
		"the slot is free after $after");
	return;
}

my $counts = 'SELECT consumer, claimed FROM idem_stats';

is( sql(qq{
		SELECT count(idem_claim(i, 'old')) FROM generate_series(1, 3) i;
		CALL idem_unregister('old');
		SELECT idem_claim('m', 'new');
		$counts}),
	"3\nclaimed\nnew|1", 'idem_unregister() frees the slot at once');

my $number = sql('SELECT consumer_id FROM idem_consumer');
sql(qq{
	SELECT format('TRUNCATE %s', string_agg(oid::regclass::text, ', ')) FROM pg_class
	WHERE relkind = 'r' AND relname ^@ 'idem_' \\gexec
	ALTER TABLE idem_consumer ALTER consumer_id RESTART $number;
	SELECT idem_claim('m', 'heir')});
is(sql('SELECT consumer_id FROM idem_consumer'), $number, 'a number is reused');
is(sql($counts), 'heir|1', 'without its counts');

sql(q{CALL idem_unregister('heir'); CREATE DATABASE other});
sql(q{CREATE EXTENSION idem_inbox; SELECT idem_claim('m', 'c')}, 'other');
sql('DROP DATABASE other');
gets_slot('first', 'DROP DATABASE');

sql('ALTER SYSTEM SET idem_inbox.worker = on; SELECT pg_reload_conf()');
sql('DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox');
gets_slot('second', 'DROP EXTENSION');
sql('SELECT idem_reset(); DELETE FROM idem_consumer');
gets_slot('third', 'DELETE');

sql('SELECT idem_reset()');
is(sql($counts), 'third|0', 'idem_reset() resets the counters');

$node->stop;
done_testing();
