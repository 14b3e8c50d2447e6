# An autostarted launcher gives back the server's last slot, unless it has had a worker.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemTest;
use IdemWorkerTest qw(set_conf);
use Test::More;

my $node = stock_server('main', conf => [ 'max_worker_processes = 2', 'max_logical_replication_workers = 0' ]);

my $query = take_slot($node);
install_inbox($node, 'shop');
$node->wait_for_log(qr/LOG: +idem_inbox launcher ends after 10 rounds without a slot for a worker/);
has_no_launcher($node, 'after ten rounds without a worker');
like($node->safe_psql('shop', q{SELECT detail, hint FROM idem_health() WHERE status <> 'ok'}, extra_params => [ '-U', 'app' ]),
	qr/launcher is not running.*add two to max_worker_processes/s, 'idem_health() reports that, and names the slots');
free_slots($node, $query);
deliver($node, 'shop');
expires($node, 'shop', 'after a writing call');

# With a long naptime, no worker competes for the slot.
my $pid = launcher_pid($node);
set_conf($node, 'idem_inbox.naptime', '1d');
my $since = $node->safe_psql('postgres', 'SELECT clock_timestamp()');
IdemTest::poll($node, qq{
	SELECT state = 'idle' AND clock_timestamp() > GREATEST(state_change, '$since') + interval '1.5 s'
	   AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'idem_inbox worker') } . launchers());
$query = take_slot($node);
deliver($node, 'shop');
set_conf($node, 'idem_inbox.naptime', '1s');

$since = $node->safe_psql('postgres', 'SELECT clock_timestamp()');
IdemTest::poll($node, "SELECT COALESCE(max(state_change) > timestamptz '$since' + interval '13 s', true) " . launchers());
is($node->safe_psql('postgres', 'SELECT pid ' . launchers()) . ' ' . records($node, 'shop'),
	"$pid 1", 'a launcher that has had a worker outlasts a longer shortage');
free_slots($node, $query);
expires($node, 'shop', 'after the shortage');

$node->stop;
done_testing();
