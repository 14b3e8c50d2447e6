# The keyed, leased and held outgoing messages of the release in $RELEASE_DIR arrive whole in each
# edition, in place and by dump, and leave in order.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(as check_each_path release_node);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = release_node();

my $contents = q{SELECT jsonb_strip_nulls(to_jsonb(o)) FROM idem_outbox o};
my $publish = q{SELECT encode(body, 'escape'), try, idem_sent(ARRAY[id]) FROM idem_unsent_lease('c');};

sub check
{
	my ($database) = @_;
	my $app = sub { return as($node, 'app', $database, "@_") };
	my $leased = $node->safe_psql($database, q{SELECT id FROM idem_outbox WHERE body = 'b1'});

	is($node->safe_psql($database, q{SELECT string_agg(encode(body, 'escape'), ' ' ORDER BY body) FROM idem_outbox WHERE held}),
		'a2 a3 b2', "$database: three messages are held");
	is($app->(($publish) x 3), 'c1|1|1 c2|1|1', "$database: only the key that was free moves");
	is($app->("SELECT cardinality(idem_unsent_renew('c', '{$leased}', '{1}'));"), 1, "$database: the relay keeps its lease");
	is($app->("SELECT idem_sent('{$leased}');", ($publish) x 2), '1 b2|1|1', "$database: and its key goes on");
	is(as($node, 'operator', $database, q{SELECT idem_replay('c')}), 3, "$database: after a replay");
	is($app->(($publish) x 4), 'a1|2|1 a2|1|1 a3|1|1', "$database: the parked key follows in order");
	return;
}

check_each_path($node, slurp_file("$FindBin::RealBin/outgoing.sql"), $contents, \&check);

$node->stop;
done_testing();
