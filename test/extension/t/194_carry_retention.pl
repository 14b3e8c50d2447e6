# The script examples/citus/carry copies the minimum retention.  It needs no Citus for that.
#
# Subject: maintenance citus
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main');

sub create
{
	my ($database, $sql) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, "CREATE EXTENSION idem_inbox $sql");
	return $database;
}

sub carry
{
	my @databases = @_;

	return [ IdemPortable::path('examples/citus/carry'), map { $node->connstr($_) } @databases ];
}

sub retention
{
	my ($database) = @_;

	return $node->safe_psql($database, q{SELECT retention, min_retention, idem_seen('m', 'c') FROM idem_generation});
}

$node->safe_psql('postgres', q{SELECT idem_set_retention('40 days'), idem_set_min_retention('30 days'), idem_claim('m', 'c')});
foreach my $case ([ none => 'NULL', '40 days|30 days' ], [ lower => q{'2 days'}, '40 days|30 days' ],
	[ higher => q{'60 days'}, '60 days|60 days' ])
{
	my ($target, $own, $expected) = @$case;

	$node->command_ok(carry('postgres', create($target, "; SELECT idem_set_min_retention($own)")), "carry to $target");
	is(retention($target), "$expected|t", 'the higher minimum and the longer retention apply');
}

$node->stop;
done_testing();
