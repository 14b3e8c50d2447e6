# The release in $RELEASE_DIR keeps its records in rotating tables.  They reach this build in a
# dump that is loaded table by table, and from a publisher that is updated later.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemLoadTest qw(claim_sql drain_sql dump_tables empty_sql outcome_function);
use IdemRelease qw(release_node switch_to_this_build);
use IdemTest;
use List::Util qw(shuffle);
use Test::More;

my $source = release_node('wal_level = logical', 'max_wal_senders = 10');
my $target = IdemTest::new_node('target', conf => [ 'autovacuum = off', 'wal_retrieve_retry_interval = 50ms' ]);
my $maintain = "SELECT idem_maintain() \\gset\n";

# Like pg_restore, this goes on after an error.
sub load
{
	my @statements = @_;

	return ($target->psql('postgres', join("\n", empty_sql(), @statements), on_error_stop => 0))[1];
}

# SQL that prints what each consumer makes of the message, and stores nothing.
sub deliver
{
	my @consumers = @_;

	return 'BEGIN; SELECT ' . join(', ', map { "outcome(\$\$idem_claim('m', '$_')\$\$)" } @consumers) . '; ROLLBACK;';
}

$target->safe_psql('postgres', outcome_function());
$source->safe_psql('postgres', qq{
	CREATE EXTENSION idem_inbox;
	SELECT idem_register('c'), idem_register('long', retention => '10 years', renew => true), idem_register('gone');
	SELECT idem_claim('m', name) FROM idem_consumer;
	CALL idem_unregister('gone'); $maintain});

srand 1;
foreach my $option (qw(--data-only --disable-triggers --inserts))
{
	my $dump = dump_tables($source, 'postgres', $option);

	is(load(join($maintain, @{$dump}{ shuffle sort keys %$dump }), deliver(qw(c long gone))),
		'duplicate|duplicate|claimed', "$option: a whole dump in any order, with maintenance in between")
	  foreach 1 .. 3;
}

# Version 1.0 has no manifest, which these checks need.
my $dump = dump_tables($source, 'postgres');
foreach my $case ([ 'other', 'other c long new', '55000|55000|55000|claimed' ], [ 'long c', 'c long', '55000|55000' ],
	[ 'c long new', 'c long new', 'duplicate|duplicate|55000' ], [ 'c long', 'c long', 'duplicate|duplicate' ])
{
	my ($registered, $consumers, $outcomes) = @$case;

	last unless $dump->{idem_manifest};
	is(load((map { "SELECT idem_register('$_') \\gset" } split ' ', $registered), @{$dump}{ sort keys %$dump }, deliver(split ' ', $consumers)),
		$outcomes, "a load into an inbox with the consumers $registered");
}

my $connstr = $source->connstr . ' dbname=postgres';
$source->safe_psql('postgres', qq{
	DROP EXTENSION idem_inbox;
	CREATE EXTENSION idem_inbox;
	SELECT idem_register('c'); $maintain
	CREATE PUBLICATION move FOR ALL TABLES});
# A load with --disable-triggers has reset the triggers that fire on a subscriber.
$target->safe_psql('postgres', qq{
	DROP EXTENSION idem_inbox;
	CREATE EXTENSION idem_inbox;
	CREATE SUBSCRIPTION move CONNECTION '$connstr' PUBLICATION move});
$target->wait_for_subscription_sync($source, 'move');
my $session = $target->background_psql('postgres');
is($session->query_safe(q{SELECT idem_seen('later-1', 'c')}), 'f', 'on a subscriber, a session finds the old tables empty');
$source->safe_psql('postgres', claim_sql('later', 'c'));
$source->wait_for_catchup('move');
is($session->query_safe(claim_sql('later', 'c')), 'duplicate', 'it notices when rows arrive');

switch_to_this_build($source);
is($source->safe_psql('postgres', 'ALTER EXTENSION idem_inbox UPDATE;' . drain_sql()), 'drained', 'the publisher is updated');
like($target->safe_psql('postgres', q{SELECT status, detail FROM idem_health() WHERE "check" = 'ring'}),
	qr/^warning\|.*idem_history_block/, 'the subscription lacks the new tables');
$target->safe_psql('postgres', 'ALTER SUBSCRIPTION move REFRESH PUBLICATION');
$target->wait_for_subscription_sync($source, 'move');
$target->safe_psql('postgres', 'DROP SUBSCRIPTION move');
is($session->query_safe(claim_sql('later', 'c') . 'SELECT count(*) FROM idem_inbox'), "duplicate\n20", 'until it is refreshed');

$session->quit;
$_->stop foreach $target, $source;
done_testing();
