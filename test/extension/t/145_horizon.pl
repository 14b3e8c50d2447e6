# When vacuuming is held up, idem_health() names the cause, and not a handler or
# a standby whose snapshot merely reflects it.
#
# Subject: health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Cluster;
use Test::More;

my $node = IdemTest::new_node('main', init => { allows_streaming => 1 },
	conf => [ 'autovacuum = off', 'max_prepared_transactions = 1', "idem_inbox.naptime = '1h'" ]);

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

# Packs, lets the vacuum become overdue, and asks while a new handler is at work.
sub advice
{
	sql(q{SELECT idem_claim(gen_random_uuid(), 'c'); SELECT idem_pack();}
		  . q{UPDATE idem_ring SET counted_at = counted_at - interval '9 hours'; SELECT idem_maintain();} x 2);
	my $handler = $node->background_psql('postgres');
	$handler->query_safe(q{BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT idem_claim('new', 'c')});
	my $advice = sql(q{SELECT status, detail, hint FROM idem_health() WHERE "check" = 'maintenance'});
	$handler->quit;
	return $advice;
}

sql(q{CREATE DATABASE other; SELECT pg_create_physical_replication_slot('old')});
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->append_conf('postgresql.conf', "hot_standby_feedback = on\nwal_receiver_status_interval = 1");
$standby->start;
my $feedback = 'SELECT backend_xmin IS NOT NULL FROM pg_stat_replication';

$node->safe_psql('other', q{BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'forgotten'});
IdemTest::poll($node, $feedback);
like(advice(), qr/^warning\|.*prepared transaction 'forgotten'.*\|ROLLBACK PREPARED 'forgotten'; -- in its own database/,
	'a prepared transaction of another database');

my $reader = $standby->background_psql('postgres');
$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
$node->safe_psql('other', q{ROLLBACK PREPARED 'forgotten'});
like(advice(), qr/^warning\|.*standby of WAL sender \d+\. .*\|SELECT .* FROM pg_stat_replication;/, 'a query on a standby');
$reader->quit;

$node->wait_for_catchup($standby);
$standby->append_conf('postgresql.conf', 'primary_slot_name = old');
$standby->restart;
IdemTest::poll($node, 'SELECT xmin IS NOT NULL FROM pg_replication_slots');
$standby->stop('immediate');
IdemTest::poll($node, 'SELECT NOT active FROM pg_replication_slots');
sql('SELECT idem_maintain()');
my $advice = advice();
like($advice, qr/^warning\|.*replication slot old\. .*\|SELECT pg_drop_replication_slot\('old'\);/, 'a forgotten slot');
sql($advice =~ s/.*\|//r);
is(sql('SELECT idem_maintain()'), 'vacuumed', 'the hint lets vacuuming go on');

$node->stop;
done_testing();
