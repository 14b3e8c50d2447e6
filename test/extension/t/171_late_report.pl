# In both editions, the report of a failed retry does not bring back a letter that is gone.
#
# Subject: letter
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['log_statement = none']);
$node->safe_psql('postgres', 'CREATE DATABASE portable; CREATE ROLE other');
IdemPortable::install($node, 'portable');

my $report = q{SELECT idem_fail('m', 'c', 'again', NULL, '{"$idem_existing": true}');};
my $erase = q{CALL idem_erase('c', ARRAY['m']);};
my $remains = 'SELECT message_id FROM idem_inbox; SELECT reason FROM idem_letter WHERE settled_at IS NULL';

foreach my $database (qw(postgres portable))
{
	my $sql = sub { $node->safe_psql($database, shift) };
	my ($operator, $consumer) = map { $node->background_psql($database) } 1, 2;

	is($sql->($report), 'f', "$database: an unknown consumer has no letter");
	foreach my $store (q{SELECT FROM idem_receive('m', 'c', 'x');}, q{SELECT FROM idem_fail('m', 'c', 'first', 'x');})
	{
		is($sql->("$store $report SELECT reason, headers FROM idem_letter"), "t\nagain|", "$database: an open letter is updated");
		is($sql->("SELECT FROM idem_settle('m', 'c', 'letter', 'forget'); $report $remains"), 'f', 'a forgotten one stays closed');
		is($sql->("$store $erase $report $remains"), 'f', 'an erased one stays erased');

		$sql->($store);
		$operator->query_safe("BEGIN; $erase");
		$consumer->query_until(qr/started/, "\\echo started\n$report\n");
		IdemTest::poll($node, 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
		$operator->query_safe('COMMIT');
		is($consumer->query_safe($remains), 'f', 'also if the erasure commits during the report');

		$sql->($store);
		$consumer->query_safe("BEGIN; $report");
		$operator->query_until(qr/started/, "\\echo started\n$erase\n");
		IdemTest::poll($node, 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
		$consumer->query_safe('COMMIT');
		is($operator->query_safe($remains), '', 'or the report during the erasure');
	}
	like(($node->psql($database, "SELECT idem_grant('other', 'consumer'); SET ROLE other; $report"))[2],
		qr/permission denied for consumer/, "$database: the consumer's owner is checked");
	$_->quit foreach $operator, $consumer;
}

$node->stop;
done_testing();
