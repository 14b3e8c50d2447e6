# pg_upgrade brings an inbox of the release in $RELEASE_DIR to a server that has only this
# build's files, where it is then updated.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(release_node);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $old = release_node();
my $new = IdemTest::new_node('new', preload => 1, start => 0);
my $fill = slurp_file("$FindBin::RealBin/fill.sql");
my $records = q{
	SELECT consumer, message_id, state, received_at, completed_at, attempt, lease_until, fingerprint, result FROM idem_inbox};

$old->safe_psql('postgres', "CREATE ROLE app; CREATE EXTENSION idem_inbox;\n\\set round first\n$fill");
$old->safe_psql('postgres', 'SELECT idem_pack()') if $ENV{RELEASE_LAYOUT} =~ /packed/;
$old->safe_psql('postgres', "\\set round second\n$fill");
my $before = $old->safe_psql('postgres', $records);
IdemTest::binary_upgrade($old, $new);

$new->safe_psql('postgres', 'ALTER EXTENSION idem_inbox UPDATE');
IdemTest::same_lines($new->safe_psql('postgres', $records), $before, 'the records are whole');
is( $new->safe_psql('postgres', q{
		SELECT idem_claim(message_id::text, consumer), count(*) FROM idem_inbox WHERE consumer = 'ledger' GROUP BY 1 ORDER BY 1;
		SELECT idem_claim('new', 'ledger');
		SELECT * FROM idem_check()}),
	"duplicate|202\nin_progress|2\nneeds_reconciliation|2\nclaimed", 'and recognized');

$new->stop;
done_testing();
