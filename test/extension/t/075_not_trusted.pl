# The database's owner cannot create the extension.  If it were trusted, its
# scripts would run as a superuser in a session that the owner has prepared.
#
# Subject: privileges
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);

$node->safe_psql('postgres', 'CREATE ROLE landlord LOGIN');
$node->safe_psql('postgres', 'CREATE DATABASE shop OWNER landlord');

sub landlord
{
	my ($stdout, $stderr);

	$node->psql('shop', shift, stdout => \$stdout, stderr => \$stderr,
		extra_params => [ '-U', 'landlord' ]);
	return $stdout . $stderr;
}
like(landlord('CREATE EXTENSION idem_inbox'),
	qr/ERROR: +permission denied to create extension "idem_inbox"/,
	'a database\'s owner is refused');

$node->stop;
done_testing();
