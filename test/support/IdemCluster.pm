# The class of the tests' servers.

package IdemCluster;

use strict;
use warnings;

use parent 'PostgreSQL::Test::Cluster';

# The time limit is for each query.  By default it is for the whole session,
# which a long test on a busy machine can outlast.
sub background_psql
{
	my ($self, @arguments) = @_;
	my $session = $self->SUPER::background_psql(@arguments);

	$session->set_query_timer_restart;
	return $session;
}

1;
