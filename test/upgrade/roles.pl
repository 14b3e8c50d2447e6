# The roles that idem_grant() of the release in $RELEASE_DIR has prepared get the newer objects from
# the update.  A restore cannot do that, so idem_health() says how.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(as dump_of release_before release_node restore switch_to_this_build);
use IdemTest;
use Test::More;

my $node = release_node();
my $findings = q{FROM idem_health() WHERE "check" = 'privileges' AND status <> 'ok'};

$node->safe_psql('postgres', q{
	CREATE ROLE app; CREATE ROLE ops; CREATE ROLE watcher; CREATE ROLE backup; CREATE DATABASE updated});
$node->safe_psql('updated', q{
	CREATE EXTENSION idem_inbox;
	SELECT idem_grant('app', 'consumer'), idem_grant('ops', 'operator'), idem_grant('watcher', 'monitor');
	GRANT SELECT ON ALL TABLES IN SCHEMA public TO backup;
	GRANT SELECT ON ALL SEQUENCES IN SCHEMA public TO backup;
	SELECT idem_register('c', owner => 'ops'), idem_dead('m', 'c', 'bug', '{}')});
my $dump = dump_of($node, 'updated');

switch_to_this_build($node);
$node->safe_psql('updated', 'ALTER EXTENSION idem_inbox UPDATE');
restore($node, 'restored', $dump);
like(as($node, 'watcher', 'restored', "SELECT detail $findings"),
	qr/app lacks .*idem_receive.*ops lacks .*idem_correct.*watcher lacks .*idem_causes/, 'after a restore, health names the roles')
  if release_before('1.4');
$node->safe_psql('restored', $node->safe_psql('restored', "SELECT hint $findings"));

foreach my $database (qw(updated restored))
{
	is(as($node, 'watcher', $database, "SELECT detail $findings"), '', "$database: no role lacks anything");
	like(dump_of($node, $database, '--role=backup'), qr/^COPY public\.idem_wakeup/m, "$database: the backup role can dump");
	is(as($node, 'ops', $database, q{SELECT replace(resolve, '?', 'replay') FROM idem_attention \gexec}),
		't', "$database: the operator can settle a letter");
}
is(as($node, 'ops', 'updated', q{SELECT FROM idem_set_min_retention('30 days')}), '', 'the update lets an operator set the minimum retention');
like(as($node, 'app', 'updated', 'SELECT idem_set_min_retention(NULL)'), qr/permission denied/, 'but not a consumer');

$node->stop;
done_testing();
