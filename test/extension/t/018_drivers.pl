# Drivers in their defaults claim in autocommit: psql, JDBC and node-postgres
# get an error before their work begins.
#
# Subject: claim
# Depth: quick
# Tags: host no-sanitizer
# Packages: libpostgresql-jdbc-java javac=default-jdk-headless npm=npm

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => ["listen_addresses = '127.0.0.1'"]);
$node->safe_psql('postgres', 'CREATE TABLE work (driver text)');
my $drivers = "$FindBin::RealBin/drivers";
my $server = '127.0.0.1:' . $node->port . '/postgres';

my ($out, $err) = run_command(
	[
		'psql', '-X', '-A', '-t', '-v', 'VERBOSITY=verbose',
		'-d', $node->connstr('postgres'),
		'-c', q{SELECT idem_claim('psql', 'orders')},
		'-c', 'BEGIN', '-c', q{SELECT idem_claim('psql', 'orders')},
		'-c', 'SELECT idem_complete()', '-c', 'COMMIT'
	]);
like($err, qr/^ERROR:  2D000: .*^HINT:  Send BEGIN/ms, 'psql: an error, with a hint');
is($out, "BEGIN\nclaimed\nt\nCOMMIT", 'psql: following the hint claims the message');

my $user = getpwuid($>);
($out, $err) = run_command(
	[
		'java', '-cp', '/usr/share/java/postgresql.jar',
		"$drivers/Claim.java", "jdbc:postgresql://$server?user=$user"
	]);
is( $out, join("\n",
		'default: 2D000',
		'transaction: claimed', 'transaction: duplicate',
		'transaction: duplicate'),
	'JDBC') or diag $err;

($out, $err) = run_command(
	[ 'node', "$drivers/claim.js", "postgres://$user\@$server" ]);
is( $out, join("\n",
		'default: 2D000',
		'transaction: claimed', 'transaction: duplicate',
		'pool: 2D000'),
	'node-postgres') or diag $err;

is($node->safe_psql('postgres', 'SELECT count(*) FROM idem_inbox'), 3, 'the refused claims have left no record');

$node->stop;
done_testing();
