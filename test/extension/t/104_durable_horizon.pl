# Duplicates need no spare shared memory, and no fresh report from a standby.
#
# Subject: claim
# Depth: quick
# Tags: processes

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Cluster;
use Test::More;

my $node = IdemTest::new_node('primary',
	init => { allows_streaming => 1 },
	conf => [ 'autovacuum = off', 'idem_inbox.worker = off', 'wal_sender_timeout = 0',
		'wal_receiver_timeout = 0', 'wal_receiver_status_interval = 1h' ]);

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

my $claim = q{SELECT idem_claim('m', 'c', max_wait => '0')};
my $allocated = q{SELECT count(*) FROM pg_shmem_allocations WHERE name = 'idem_inbox durability'};

is(sql("$claim; $claim; $allocated"), "claimed\nduplicate\n0", 'without preloading, nothing is allocated');

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
$node->wait_for_catchup($standby);

sub name_standbys
{
	my ($names, $state) = @_;

	$node->append_conf('postgresql.conf', "synchronous_standby_names = '$names'");
	$node->reload;
	IdemTest::poll($node, "SELECT sync_state = '$state' FROM pg_stat_replication");
	return;
}

name_standbys('ANY 2 (standby, absent)', 'quorum');
ok($node->poll_query_until('postgres', $claim, 'busy'), 'one standby is no quorum of two');
name_standbys('standby', 'sync');

# Unrelated WAL may be in flight, but the next status report is an hour away.
is(sql(q{SELECT idem_claim('m', 'c', max_wait => '10 s')}), 'duplicate', 'a standby that has just become synchronous counts');
$standby->stop;

$node->append_conf('postgresql.conf', "shared_preload_libraries = 'idem_inbox'");
$node->restart;
is(sql($allocated), 1, 'with preloading, the memory is reserved at the start');
is(sql($claim), 'busy', 'and a standby that is gone does not count');

$node->stop;
done_testing();
