# Random calls on letters and unsent messages get the answers of a model, in both editions.
# RANDOM_SEED and RANDOM_CALLS choose other runs.
#
# Subject: letter outbox
# Depth: all

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemFailureModel;
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use List::Util qw(first max);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['log_statement = none']);
$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');

srand($ENV{RANDOM_SEED} // 1);
my @steps = map { IdemFailureModel::steps(250, $_ % 2 ? () : qw(k k k l)) }
  1 .. max(1, ($ENV{RANDOM_CALLS} // 2500) / 250);
unshift @steps, [ 'PREPARE illegal_letters AS ' . IdemTest::illegal_letters(), '' ];

foreach my $database (qw(postgres portable))
{
	my (undef, @got) = map { join ' ', split /\n/ }
	  IdemPortable::answers($node, $database, '\pset tuples_only on', map { "$_->[0];" } @steps);
	my $wrong = first { $got[$_] ne $steps[$_][1] } keys @steps;

	is($wrong, undef, "$database: " . @steps . ' answers agree with the model')
	  or diag join "\n", (map { "$steps[$_][0]; -- $got[$_]" } max(0, $wrong - 60) .. $wrong),
	  "expected: $steps[$wrong][1]";
}

# The run must have reached the rare states, or it shows little.
my $answers = join "\n", map { $_->[1] } @steps;
like($answers, $_, "the run has $_") foreach qr/overdue/, qr/parked/, qr/^\w\|t\|/m, qr/^\w\|f\|f/m,
  qr/mismatch/, qr/busy/, qr/out_of_order/, qr/^k\|\w\|t/m;

# The query must notice a wrong state, or asserting it shows nothing.
$node->safe_psql('postgres', q{SELECT idem_reset(), idem_receive('m', 'c', 'x')});
foreach my $damage ('body = NULL', 'due_at = NULL', 'settled_at = now()', 'leased_until = now()',
	'unreported = 1', 'superseded = 1', 'corrected = true', q{settled_as = 'processed'}, 'held = false',
	q{key = 'k', place = 1, held = true})
{
	isnt($node->safe_psql('postgres', "BEGIN; UPDATE idem_letter SET $damage;" . IdemTest::illegal_letters()),
		'', "a received letter with $damage is illegal");
}

$node->stop;
done_testing();
