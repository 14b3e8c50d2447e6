# An update that needs all tables holds no lock while it waits, so it cannot deadlock
# with a transaction, whichever relation that transaction locked first.
#
# Subject: update
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(no_worker);
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'max_prepared_transactions = 1' ]);
$node->safe_psql('postgres', q{CREATE EXTENSION idem_inbox VERSION '1.0'});
my $reader = $node->background_psql('postgres');
my $admin = $node->background_psql('postgres');
my $pid = $admin->query_safe('SELECT pg_backend_pid()');

foreach my $first (map { "TABLE idem_$_ LIMIT 0" } qw(generation_1 consumer ring quarantine kept failing generation))
{
	$reader->query_safe("BEGIN; $first");
	$admin->query_until(qr/started/,
		"\\echo started\nBEGIN; ALTER EXTENSION idem_inbox UPDATE;\n");
	IdemTest::poll($node, "SELECT EXISTS (SELECT FROM pg_locks WHERE pid = $pid AND NOT granted)");
	is($reader->query_safe(q{
			SELECT count(*) FROM (SELECT FROM idem_inbox, idem_attention, idem_generation, idem_stats, idem_failing LIMIT 0) s;
			ROLLBACK}),
		0, "a transaction that began with $first continues");
	is($admin->query_safe(q{
			SELECT extversion <> '1.0', current_setting('lock_timeout')
			FROM pg_extension WHERE extname = 'idem_inbox';
			ROLLBACK}),
		't|0', 'and then the update finishes');
}

$reader->query_safe('BEGIN; TABLE idem_consumer');
like(($node->psql('postgres', q{SET lock_timeout = '10ms'; ALTER EXTENSION idem_inbox UPDATE}))[2],
	qr/canceling statement due to lock timeout/, 'the update obeys lock_timeout');

$reader->query_safe(q{PREPARE TRANSACTION 'reader'});
$admin->query_until(qr/started/, "\\echo started\nALTER EXTENSION idem_inbox UPDATE;\n");
IdemTest::poll($node, "SELECT EXISTS (SELECT FROM pg_locks WHERE pid = $pid AND NOT granted)");
$reader->query_safe(q{COMMIT PREPARED 'reader'});
is($admin->query_safe(q{SELECT idem_claim('first', 'c'), idem_complete()}), 'claimed|t', 'it waits for a prepared transaction');

$_->quit foreach $reader, $admin;
$node->stop;
done_testing();
