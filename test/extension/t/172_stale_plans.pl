# A session keeps its plans until a table is next analyzed.  Those that it has made while
# the inbox was empty must not read a whole index once that has filled.
#
# Subject: letter outbox
# Depth: quick
# Tags: no-coverage

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $rows = 400;
my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'log_statement = none' ]);
$node->safe_psql('postgres', 'CREATE DATABASE extension; CREATE DATABASE portable');
$node->safe_psql('extension', 'CREATE EXTENSION idem_inbox');
IdemPortable::install($node, 'portable');

# The id z sorts behind those of the other messages.
my %calls = (
	'claiming' => q{SELECT idem_claim('z', 'c'), idem_claim('z', 'c'), idem_finish('1'), idem_status('z', 'c')},
	'delivering' => q{SELECT idem_deliver('z', 'c', 'x', key => 'z'), idem_claim('z', 'other'), idem_done()},
	'storing' => q{SELECT idem_deliver('z', 'c', 'x', NULL, 'z', 'redelivered'), idem_defer('z', 'c', 'x')},
	'retrying' => q{
		SELECT idem_receive('z', 'c', 'x');
		SELECT idem_defer(message_id, 'c', body, origin => 'stored') FROM idem_take('c');
		SELECT idem_deliver('z', 'c', 'x', origin => 'stored'), idem_done()},
	'taking over' => q{SELECT idem_begin('z', 'c', lease => '0'); SELECT idem_takeover_next('c')},
	'sending' => q{
		SELECT idem_claim('z', 'c'), idem_send('q', 'x'), idem_enqueue_text('c', 'q', 'x', NULL, 'z');
		SELECT idem_unsent_fail(id, 'down'), idem_sent(ARRAY[id]) FROM idem_unsent_lease('c', 2, '0')});

# A scan without an index's first column returns few entries, but reads every page.
my $much_read = q{
	SELECT 'much read:' || coalesce(string_agg(' ' || relname, ''), '') FROM pg_class
	WHERE starts_with(relname, 'idem_')
	  AND (pg_stat_get_xact_tuples_returned(oid) > 150 OR pg_stat_get_xact_blocks_fetched(oid) > 150)};

foreach my $edition (qw(extension portable))
{
	my $session = $node->background_psql($edition);

	$session->query_safe(q{
		SET plan_cache_mode = force_generic_plan;
		SET client_min_messages = error;
		SELECT idem_register('c'), idem_register('other');
		SELECT 'VACUUM ANALYZE ' || relname FROM pg_class WHERE starts_with(relname, 'idem_') AND relkind = 'r' \gexec});
	$session->query_safe("BEGIN; $calls{$_}; ROLLBACK") foreach sort keys %calls;
	$node->safe_psql($edition, qq{
		SELECT count(idem_import(rpad(n::text, 450), 'c')) FROM generate_series(1, 3000) n;
		SELECT idem_receive(n, 'c', 'x', after => '1 day'), idem_enqueue_text('c', 'q', 'x', NULL, n::text)
		FROM generate_series(1, $rows) n;
		SELECT count(*) FROM idem_unsent_lease('c', $rows, lease => '1 day')});

	foreach my $name (sort keys %calls)
	{
		# The first run marks the index entries of dead rows.
		$session->query_safe("BEGIN; $calls{$name}; ROLLBACK; SELECT pg_stat_force_next_flush()");
		like($session->query_safe("BEGIN; $calls{$name}; $much_read; ROLLBACK"),
			qr/much read:$/, "$edition: $name reads only a few rows and pages");
	}
	$session->quit;

	# The statistics know of no open letter of this consumer.
	$node->safe_psql($edition, qq{
		SELECT count(idem_claim_retry(n, 'c')) FROM generate_series(1, $rows) n;
		ANALYZE idem_record, idem_letter;
		SELECT count(idem_fail(md5(n::text), 'other', 'down', 'x')) FROM generate_series(1, $rows) n});
	cmp_ok($node->safe_psql($edition, q{
			BEGIN;
			CALL idem_erase('other', everything => true);
			SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables
			WHERE relname IN ('idem_record', 'idem_letter')}),
		'<', 50 * $rows, "$edition: erasing a new consumer reads each row only a few times");
}

$node->stop;
done_testing();
