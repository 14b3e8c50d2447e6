# No setting makes the log grow with the worker's visits, and no valid one with the connections.
#
# Subject: worker
# Depth: quick
# Tags: internals pg19

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = stock_server('main', conf => [
	'idem_inbox.max_consumers = 5000', 'idem_inbox.max_failing = 10', 'idem_inbox.lone_claim = error',
	'idem_inbox.require_complete = on', 'track_counts = off', 'autovacuum = off', 'log_statement = none' ]);

sub warnings_since
{
	my ($offset) = @_;

	return join '', slurp_file($node->logfile, $offset) =~ /^.*(?:WARNING|ERROR):.*\n/mg;
}

# Without track_counts, the worker visits an idle database in every round.
sub await_visits
{
	my $now = $node->safe_psql('shop', 'SELECT clock_timestamp()');

	$node->poll_query_until('shop', "SELECT counted_at > timestamptz '$now' + interval '2 s' FROM idem_ring") or die 'no visit';
	return;
}

install_inbox($node, 'shop');
deliver($node, 'shop') foreach 1 .. 3;
expires($node, 'shop', 'with settings that need preloading, and retired ones');
await_visits();
is(warnings_since(0), '', 'neither the connections nor the visits log a warning');

# A session that has not loaded the library stores anything.
$node->safe_psql('postgres', q{CREATE DATABASE other; ALTER DATABASE other SET idem_inbox.lease = 'long'});
$node->append_conf('postgresql.conf', "idem_inbox.retention = '90 days'\nidem_inbox.retension = '90d'");
$node->restart;
like(($node->psql('shop', delivery()))[2], qr/WARNING: +invalid value for parameter "idem_inbox.retention"/,
	'a session is warned of an invalid value');

my $offset = -s $node->logfile;
await_visits();
is(warnings_since($offset), '', 'but the visits do not repeat that');

$node->stop;
done_testing();
