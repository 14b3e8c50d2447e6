# The servers of TAP tests, and their background workers, are on the day and in
# the time zone that test/stress/dates/run says.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1);

# near EXPRESSION: whether it is the moment, give or take an hour
sub near
{
	my ($expression) = @_;

	return $node->safe_psql('postgres',
		"SELECT abs(extract(epoch FROM $expression) - $ENV{DATES_MOMENT}) < 3600");
}

is($node->safe_psql('postgres', 'SHOW timezone'), $ENV{DATES_ZONE}, 'the time zone');
is(near('clock_timestamp()'), 't', 'a session');

# one that the server started by itself, and what that started
IdemTest::poll($node, q{SELECT count(*) > 0 FROM pg_stat_activity
	WHERE backend_type = 'idem_inbox launcher'});
is(near(q{(SELECT backend_start FROM pg_stat_activity
	WHERE backend_type = 'idem_inbox launcher')}), 't', 'the launcher');
IdemTest::poll($node, 'SELECT count(*) > 0 FROM idem_ring');
is(near('(SELECT counted_at FROM idem_ring)'), 't', 'the worker');

done_testing();
