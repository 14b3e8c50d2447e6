# Helpers for the tests that copy an inbox and let it age.

package IdemLoadTest;

use strict;
use warnings;

use Exporter 'import';

our @EXPORT_OK = qw(claim_sql pass_days_sql);

# SQL that claims the messages PREFIX-1 to PREFIX-20 and prints their distinct
# outcomes.
sub claim_sql
{
	my ($prefix, $consumer) = @_;

	return qq{
		SELECT string_agg(DISTINCT outcome::text, ',')
		FROM generate_series(1, 20) i, idem_claim('$prefix-' || i, '$consumer') outcome;};
}

# SQL that ages the ring by each number of days in turn, and takes the steps
# that become due.  It prints nothing.
sub pass_days_sql
{
	my @periods = @_;
	my $step = "SELECT idem_maintain() \\gset\n";
	my $sql = "SET client_min_messages = warning;\n" . $step x 2;

	foreach my $days (@periods)
	{
		$sql .= qq{
			UPDATE idem_ring SET current_age = current_age + '$days days',
								 previous_age = previous_age + '$days days';
		} . $step x 12;
	}
	return $sql;
}

1;
