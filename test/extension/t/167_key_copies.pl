# A line goes on in order in a restored dump and on a former subscriber, in both editions.
#
# Subject: letter
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, init => { allows_streaming => 'logical' },
	conf => [ 'log_statement = none', 'wal_retrieve_retry_interval = 10ms', 'max_connections = 20' ]);
my $work = q{SELECT string_agg(message_id, '+') FROM idem_retry_take('c') WHERE idem_claim_retry(message_id, 'c') = 'claimed';};

sub store
{
	my @ids = @_;

	return join '', map { "SELECT idem_receive('$_', 'c', 'x'), idem_set_key('$_', 'c', 'k');" } @ids;
}

foreach my $edition (qw(extension portable))
{
	my ($restored, $subscriber) = ("${edition}_restored", "${edition}_subscriber");
	my $source = $node->connstr($edition);

	$node->safe_psql('postgres', "CREATE DATABASE $_") foreach $edition, $restored, $subscriber;
	$node->safe_psql($_, $edition eq 'portable' ? IdemPortable::script() : 'CREATE EXTENSION idem_inbox')
	  foreach $edition, $subscriber;
	$node->safe_psql($edition, store(qw(e d c)) . qq{
		CREATE PUBLICATION move FOR ALL TABLES;
		SELECT pg_create_logical_replication_slot('move', 'pgoutput')});
	$node->safe_psql($subscriber,
		"CREATE SUBSCRIPTION move CONNECTION \$\$$source\$\$ PUBLICATION move WITH (create_slot = false)");
	$node->wait_for_subscription_sync($node, 'move', $subscriber);

	# This leaves every letter held, so the copies need the note too.
	$node->safe_psql($edition, store('b') . $work);
	$node->wait_for_catchup('move');
	$node->safe_psql($subscriber, 'DROP SUBSCRIPTION move');
	$node->safe_psql($restored, (run_command([ 'pg_dump', $source ]))[0]);

	foreach my $copy ($restored, $subscriber)
	{
		is($node->safe_psql($copy, $work), 'd', "$copy: the next letter is woken");
		$node->safe_psql($copy, store('a'));
		is($node->safe_psql($copy, $work x 3), "c\nb\na", "$copy: a new one comes last");
	}
}

$node->stop;
done_testing();
