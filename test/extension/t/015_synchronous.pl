# The commit of phase one waits for the standby that synchronous replication
# names, whatever the session's synchronous_commit says; a plain claim does as
# the session says.  The portable edition's duplicates wait at their commit.
#
# Subject: claim
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', init => { allows_streaming => 1 }, conf => ['max_prepared_transactions = 1']);
$node->safe_psql('postgres', 'CREATE SCHEMA portable; SET search_path = portable;' . IdemPortable::script());

IdemTest::await_no_standby($node);

foreach my $level ('off', 'local')
{
	# The wait is for ever, so this ends it if there is one.
	my $timed_out;
	my ($rc, $stdout) = $node->psql(
		'postgres', qq{
		SET synchronous_commit = $level;
		SELECT idem_claim('plain $level', 'mail.confirm')},
		timeout => $PostgreSQL::Test::Utils::timeout_default,
		timed_out => \$timed_out);
	ok(!$timed_out && $stdout eq 'claimed',
		"a plain claim with $level does not wait");

	# The record is there all the same when the wait is given up.
	my $session = IdemTest::check_waits_for_standby($node, $level,
		"SELECT idem_begin('begun $level', 'mail.confirm')", '(claimed,1)');

	# A second attempt claims nothing, so it has nothing to wait for.
	is($session->query_safe("SELECT (idem_begin('begun $level', 'mail.confirm')).outcome"),
		'needs_reconciliation', 'an answer does not wait');

	# Phase two says by itself how durable it is.
	is($session->query_safe("SELECT idem_complete('begun $level', 'mail.confirm')"),
		't', 'nor does phase two');
	$session->quit;
}

IdemTest::check_waits_for_standby($node, 'local', $_, '(claimed,1)')->quit
  foreach q{SELECT portable.idem_begin('begun', 'mail.confirm')},
  q{BEGIN \; SELECT idem_begin('prepared', 'mail.confirm') \; PREPARE TRANSACTION 'begun'};

# The first copy's commit has not reached the standby, so a failover would lose an acknowledged duplicate.
foreach my $claim (q{portable.idem_claim('a', 'c')}, q{portable.idem_claim('b', 'c', max_wait => '1 min')},
	q{min(outcome) FROM portable.idem_claim_many('{c, d}'::text[], 'c')}, q{portable.idem_claim_position('s', 0, 'c')})
{
	$node->safe_psql('postgres', "SET synchronous_commit = local; SELECT $claim");
	IdemTest::check_waits_for_standby($node, 'on', "SELECT $claim", 'duplicate')->quit;
}

$node->stop;
done_testing();
