# The launcher's memory does not grow with its visits, whatever stats_fetch_consistency is.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = new_worker_node('main', 'track_counts = on', 'stats_fetch_consistency = none');

# The bytes in use in the launcher's TopMemoryContext, after some more visits.
sub used_after
{
	my ($visits) = @_;

	set_conf($node, 'idem_inbox.worker', 'on');
	wait_for_visits($node, worker_of($node, 'postgres'), $visits);

	# A visit that is under way has memory of its own there.
	set_conf($node, 'idem_inbox.worker', 'off');
	IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE query = 'idem_inbox.worker is off'});

	my $offset = -s $node->logfile;
	$node->safe_psql('postgres', q{
		SELECT pg_log_backend_memory_contexts(pid) FROM pg_stat_activity WHERE backend_type = 'idem_inbox launcher'});
	$node->wait_for_log(qr/Grand total/, $offset);
	return (slurp_file($node->logfile, $offset) =~ / TopMemoryContext: .*; (\d+) used/)[0] // die "no size was logged\n";
}

# With a record in progress, the launcher visits the database in each round.
$node->safe_psql('postgres', q{SELECT idem_begin('m', 'c', lease => '1 hour')});
my $before = used_after(2);
cmp_ok(used_after(8) - $before, '<', 1000, 'eight visits leave no copies of the statistics behind');

$node->stop;
done_testing();
