# The update holds no lock while it waits, so it cannot deadlock with a
# transaction, whichever relation that transaction locked first.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'max_prepared_transactions = 1' ]);
$node->safe_psql('postgres', q{
	CREATE EXTENSION idem_inbox VERSION '1.0';
	SELECT idem_register('c')});
my $consumer = $node->background_psql('postgres');
my $admin = $node->background_psql('postgres');
my $pid = $admin->query_safe('SELECT pg_backend_pid()');
# Each round runs every update script, so together they can outlast a session's timeout.
$_->set_query_timer_restart foreach $consumer, $admin;

foreach my $first (q{SELECT idem_claim('first', 'c')},
	map { "TABLE idem_$_" } qw(consumer ring quarantine kept failing generation))
{
	$consumer->query_safe("BEGIN; $first");
	$admin->query_until(qr/started/,
		"\\echo started\nBEGIN; ALTER EXTENSION idem_inbox UPDATE;\n");
	IdemTest::poll($node, "SELECT EXISTS (SELECT FROM pg_locks WHERE pid = $pid AND NOT granted)");
	is($consumer->query_safe(q{
			SELECT idem_claim('second', 'c') FROM (SELECT count(*) FROM
				idem_inbox, idem_attention, idem_generation, idem_stats, idem_failing) s;
			ROLLBACK}),
		'claimed', "a transaction that began with $first continues");
	is($admin->query_safe(q{
			SELECT extversion <> '1.0', current_setting('lock_timeout')
			FROM pg_extension WHERE extname = 'idem_inbox';
			ROLLBACK}),
		't|0', 'and then the update finishes');
}

$consumer->query_safe(q{BEGIN; SELECT idem_claim('first', 'c')});
like(($node->psql('postgres', q{SET lock_timeout = '10ms'; ALTER EXTENSION idem_inbox UPDATE}))[2],
	qr/canceling statement due to lock timeout/, 'the update obeys lock_timeout');

$consumer->query_safe(q{PREPARE TRANSACTION 'claim'});
$admin->query_until(qr/started/, "\\echo started\nALTER EXTENSION idem_inbox UPDATE;\n");
IdemTest::poll($node, "SELECT EXISTS (SELECT FROM pg_locks WHERE pid = $pid AND NOT granted)");
$consumer->query_safe(q{COMMIT PREPARED 'claim'});
is($admin->query_safe(q{SELECT idem_claim('first', 'c')}), 'duplicate', 'it waits for a prepared transaction');

$_->quit foreach $consumer, $admin;
$node->stop;
done_testing();
