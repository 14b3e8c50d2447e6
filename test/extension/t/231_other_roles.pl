# Every call for one consumer refuses a role that is not a member of the consumer's owner,
# even with all other grants, and in a session that the owner has just used.  It answers a role
# of the kind "application" as it does the owner.
#
# Subject: privileges interface
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemConsumerCalls;
use Test::More;

my $node = IdemConsumerCalls::new_node();

# The owner is a member of staff, which gives staff no rights.
$node->safe_psql('postgres', 'CREATE ROLE stranger; CREATE ROLE staff ROLE app; CREATE ROLE teammate IN ROLE app');
$node->safe_psql('postgres', 'CREATE ROLE application');
my @refused = ('SET ROLE stranger', 'SET SESSION AUTHORIZATION stranger', 'SET ROLE staff');

# A call that commits can be made only once.
sub allowed
{
	my ($call) = @_;
	my @roles = ('application', $call->{commits} ? () : 'teammate');

	return @roles;
}

foreach my $database (@IdemConsumerCalls::databases)
{
	IdemConsumerCalls::grant($node, $database, $_) foreach qw(stranger staff);
	$node->safe_psql($database, q{SELECT idem_grant('application', 'application')});
	$node->safe_psql($database, "SET ROLE stranger; SELECT idem_claim('done', 'theirs')");

	my @calls = grep { !$_->{any_role} } IdemConsumerCalls::calls($node, $database);
	my @trials;
	foreach my $call (@calls)
	{
		push @trials, map { [ $call, $_, '\echo :LAST_ERROR_MESSAGE' ] } @refused;
		push @trials, map { [ $call, "SET SESSION AUTHORIZATION $_" ] } allowed($call);
	}

	my @answers = IdemConsumerCalls::answers($node, $database, @trials);
	foreach my $call (@calls)
	{
		my @expected = (('ERROR:  42501', 'permission denied for consumer "mine"') x @refused, ($call->{answer}, '') x allowed($call));

		is_deeply([ splice @answers, 0, scalar @expected ], \@expected, "$database: $call->{sql}");
	}
}

$node->stop;
done_testing();
