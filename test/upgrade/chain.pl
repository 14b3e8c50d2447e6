# The installation script of the release in $RELEASE_DIR is not kept, so its version installs
# through the chain of updates.  That must give the release's catalog.  Run by test/upgrade/data.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf") ]);
my $catalog = slurp_file("$FindBin::RealBin/catalog.sql");
my $version = $node->safe_psql('postgres', q{
	CREATE DATABASE chained;
	CREATE EXTENSION idem_inbox;
	SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox'});
my $released = $node->safe_psql('postgres', $catalog);

$node->append_conf('postgresql.conf', slurp_file($ENV{TEMP_CONFIG}));
$node->restart;
# pg_available_extensions omits a temporary installation.
isnt($node->safe_psql('chained', q{
		BEGIN;
		CREATE EXTENSION idem_inbox;
		SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox';
		ROLLBACK}),
	$version, 'the scripts were replaced');
$node->safe_psql('chained', "CREATE EXTENSION idem_inbox VERSION '$version'");
IdemTest::same_lines($node->safe_psql('chained', $catalog), $released,
	"VERSION '$version' has the release's catalog");

$node->stop;
done_testing();
