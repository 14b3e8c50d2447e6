# After a script has revoked EXECUTE on every function from PUBLIC, idem_grant() gives each role what it needs.
#
# Subject: privileges
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my @roles = qw(consumer monitor operator backup);

# The errors of a role that checks the health, and reads each view that it may.
sub errors_of
{
	my ($database, $role) = @_;

	return ($node->psql($database, qq{
		SET ROLE $role;
		SELECT idem_health();
		SELECT format('TABLE %I', relname) FROM pg_class
		WHERE relnamespace = 'public'::regnamespace AND relkind IN ('v', 'f') AND has_table_privilege(oid, 'SELECT') \\gexec},
		on_error_stop => 0))[2];
}

$node->safe_psql('postgres', "CREATE ROLE $_ LOGIN") foreach @roles;
foreach my $edition (qw(extension portable))
{
	my $schemas = $edition eq 'portable' ? 'public' : 'public, idem_inbox_private';

	$node->safe_psql('postgres', "CREATE DATABASE $edition; CREATE DATABASE restored_$edition");
	$edition eq 'portable' ? IdemPortable::install($node, $edition) : $node->safe_psql($edition, 'CREATE EXTENSION idem_inbox');
	$node->safe_psql($edition, qq{
		SELECT idem_begin('unfinished', 'c'), idem_fail('failed', 'c', 'bug', 'x'), idem_claim('packed', 'c');
		SELECT idem_pack();
		SELECT idem_grant('monitor', 'monitor');
		REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA $schemas FROM PUBLIC});
	like(errors_of($edition, 'monitor'), qr/permission denied/, "$edition: the script breaks a monitor");

	$node->safe_psql($edition, "SELECT idem_grant('$_', '$_')") foreach @roles;
	is(errors_of($edition, $_), '', "$edition: idem_grant() repairs the $_") foreach qw(monitor operator);
	is($node->safe_psql($edition, q{SET ROLE consumer; SELECT idem_claim('m', 'own', idem_fingerprint('x'::text))}),
		'claimed', "$edition: and the consumer");

	my ($dump, $errors) = run_command([ 'pg_dump', '-U', 'backup', $node->connstr($edition) ]);
	is($errors, '', "$edition: a backup works");
	$node->safe_psql("restored_$edition", $dump);
	is(errors_of("restored_$edition", 'monitor'), '', "$edition: and keeps the monitor's grants");
}

is(($node->psql('extension', 'SET ROLE pg_monitor; SELECT idem_health()'))[2],
	'', 'pg_monitor needs no repair');

$node->stop;
done_testing();
