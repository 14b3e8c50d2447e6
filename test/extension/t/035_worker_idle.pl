# A database that nobody writes to is left alone for some rounds, unless there is
# a record in progress, whose lease runs out although nobody writes.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use Test::More;

my $node = new_worker_node('idle', 'track_counts = on');
my $busy = worker_of($node, 'postgres');
my $claims = 0;

# rounds COUNT: the launcher has gone so many of them, as it comes to a database
# in each if somebody writes there.
sub rounds
{
	my ($count) = @_;

	foreach (1 .. $count)
	{
		$node->safe_psql('postgres', "SELECT idem_claim('m-" . $claims++ . "', 'mail')");
		wait_for_visits($node, $busy, 1);
	}
	return;
}

$node->safe_psql('postgres', 'CREATE DATABASE idle');
$node->safe_psql('idle', 'CREATE EXTENSION idem_inbox');
my $idle = worker_of($node, 'idle');
rounds(4);
is($node->safe_psql('idle', 'SELECT count(*) FROM idem_ring'), 1, 'a new database is maintained');

my $started = time;
my $offset = -s $node->logfile;
rounds(10);
cmp_ok(visits($node, $busy, $offset), '>=', 10, 'where somebody writes, each round comes by');
# It gets a visit every eight naptimes, and the rounds take longer on a busy machine.
cmp_ok(visits($node, $idle, $offset), '<=', 1 + (time + 1 - $started) / 8, 'where nobody does, few');

$node->safe_psql('idle', "SELECT idem_begin('m-1', 'payment', lease => '1 hour')");
$offset = -s $node->logfile;
rounds(5);
cmp_ok(visits($node, $idle, $offset), '>=', 4, 'with a record in progress each does');

$node->stop;
done_testing();
