# A crash during or after any step of maintenance needs no repair, and changes
# no message's outcome.
#
# Subject: maintenance
# Depth: quick
# Tags: smoke clock

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(claim_sql outage_sql);
use IdemTest qw(bare_claims no_worker);
use Test::More;

# Without other snapshots, every step can be taken at once.
my $node = IdemTest::new_node('main', conf => [ 'autovacuum = off', 'max_prepared_transactions = 2' ]);
my $state = q{
	SELECT count(*), md5(string_agg(i::text, NULL ORDER BY consumer, message_id)) FROM idem_inbox i;
	SELECT segment_id, group_id, records FROM idem_segments ORDER BY 1;
	TABLE idem_ring;
	SELECT * FROM idem_check();};

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

sub crash
{
	my @sessions = @_;

	$node->stop('immediate');
	$_->{run}->finish foreach @sessions;
	$node->start;
	return;
}

sql(q{
	SELECT idem_register('long', retention => '1 year'), idem_begin('begun', 'c'), idem_claim('kept', 'long');
	SELECT count(idem_claim(i, 'c')) FROM generate_series(1, 5000) i;
	SELECT idem_age('1 hour')});

# Each crash also follows the commit of the step before.
foreach my $case (
	[ '', 'idem_maintain()', 'packed', 'duplicate|duplicate' ],
	[ '', 'idem_maintain()', 'vacuumed', 'duplicate|duplicate' ],
	[ q{SELECT idem_forget(2, 'c'), idem_claim('late', 'c')}, 'idem_pack()', 1, 'duplicate|claimed' ],
	[ join('', map { claim_sql($_, 'c') . 'SELECT idem_pack();' } 1 .. 3), 'idem_maintain()', 'merged', 'duplicate|claimed' ],
	[ q{SELECT idem_age('15 days')}, 'idem_maintain()', 'expired', 'claimed|claimed' ])
{
	my ($setup, $call, $result, $outcomes) = @$case;
	my $session = $node->background_psql('postgres');

	sql($setup);
	my $before = sql($state);
	is($session->query_safe("BEGIN; SELECT $call"), $result, "$result, but not committed");
	sql('SELECT pg_switch_wal()');
	crash($session);
	is(sql($state), $before, 'a crash undoes all of it');
	is(sql("SELECT $call"), $result, 'it is done again');
	is( sql(q{
			BEGIN;
			SELECT idem_claim(1, 'c'), idem_claim(2, 'c'), idem_claim('kept', 'long'), idem_claim('begun', 'c');
			ROLLBACK;
			SELECT * FROM idem_check()}),
		"$outcomes|duplicate|needs_reconciliation", 'with the right outcomes');
}

sql(q{
	SELECT idem_claim('moving', 'c');
	BEGIN; SELECT idem_claim('prepared', 'c'); PREPARE TRANSACTION 'claim'});
is(sql(q{BEGIN; SELECT idem_pack(); PREPARE TRANSACTION 'step'}), 1, 'packing skips a prepared claim');
crash();
my $claims = q{SELECT idem_claim(m, 'c', max_wait => '0') FROM unnest('{1,moving,prepared}'::text[]) m};
is(sql("SELECT idem_maintain(); $claims"), "waiting\nclaimed\nduplicate\nbusy",
	'a prepared step holds up maintenance, but no claim');
is(sql("COMMIT PREPARED 'claim'; COMMIT PREPARED 'step'; $claims"), "duplicate\nduplicate\nduplicate",
	'both commit after a crash');

is( sql(outage_sql(400) . qq{
		SELECT idem_maintain() \\gset
		SELECT min(max_age) < '1 hour' FROM idem_segments; $claims}),
	"t\nduplicate\nduplicate\nduplicate", 'an outage of more than a year expires nothing');

$node->stop;
done_testing();
