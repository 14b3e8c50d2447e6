# Each value of the obsolete idem_inbox.retention counts, wherever it is set.  A call that it
# keeps from shortening the retention names its source, and the hint removes it.
#
# Subject: maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart qw(delivery records);
use IdemPortable;
use IdemTest;
use IdemWorkerTest qw(count_in_log);
use Test::More;

my $node = IdemTest::new_node('main', conf => ["idem_inbox.naptime = '1s'"]);
my $setting = q{idem_inbox.retention = '90d'};
my $shorten = q{SELECT idem_set_retention('30 days')};

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', "SET client_min_messages = error; LOAD 'idem_inbox'; $sql");
}

sub messages
{
	my ($sql) = @_;

	return ($node->psql('postgres', $sql, on_error_die => 1, extra_params => [ '-U', 'ops' ]))[2];
}

sub retention
{
	return sql(q{SELECT idem_get_retention('c')});
}

sub await_step
{
	my $now = sql(delivery() . 'SELECT clock_timestamp()') =~ s/.*\n//sr;

	IdemTest::poll($node, "SELECT max(maintained_at) > '$now' FROM idem_generation");
	return;
}

sql(qq{CREATE ROLE ops LOGIN; CREATE ROLE "The job"; CREATE DATABASE other; SELECT idem_grant('ops', 'operator'); $shorten});

foreach (
	[ 'ALTER DATABASE postgres', 'for database postgres' ],
	[ 'ALTER ROLE ALL', 'for all roles' ],
	[ 'ALTER ROLE "The job"', 'for role "The job"' ],
	[ 'ALTER ROLE "The job" IN DATABASE postgres', 'for role "The job" in database postgres' ],
	[ 'ALTER SYSTEM', 'in line \d+ of .*postgresql.auto.conf' ])
{
	my ($scope, $source) = @$_;

	sql("$scope SET $setting");
	IdemTest::reload($node);
	await_step();

	my $offset = -s $node->logfile;
	my $messages = messages($shorten);

	like($messages, qr/WARNING: +a setting keeps the retention at 90 days\nDETAIL: .* is 90 days $source\.\n/, "$scope: the call names the source");
	is(retention(), '90 days', 'the setting counts');
	is(count_in_log($node, qr/shortens the retention/, $offset), 0, 'and the log reports no shortening');

	await_step();
	sql($messages =~ s/.*HINT: \N*\n//sr);
	IdemTest::reload($node);
	await_step();
	is(retention(), '90 days', 'the hint alone shortens nothing');
	is(messages($shorten) . retention(), '30 days', 'but the call then does');
	is(count_in_log($node, qr/shortens the retention from 90 days to 30 days/, $offset), 1, 'which is logged');
}

like(($node->psql('postgres', "SET $setting; $shorten"))[2], qr/90 days \(source: session\).*\nRESET idem_inbox.retention;/s,
	"a session's own value is named too");

sql("ALTER DATABASE other SET $setting; ALTER ROLE ops IN DATABASE other SET $setting");
is(messages($shorten) . retention(), '30 days', "another database's settings do not count");

# Each deployment repeats the call, and the worker lacks the setting of a scheduler's role.
sql(qq{SELECT idem_reset(); ALTER ROLE "The job" SET $setting;} . delivery() . q{SELECT idem_age('40 days')});
messages($shorten);
await_step() foreach 1, 2;
is(records($node, 'postgres'), 3, "the worker keeps a record for as long as another role's setting says");
sql('ALTER ROLE "The job" RESET ALL');

foreach my $scope ('', 'IN DATABASE postgres')
{
	sql(qq{ALTER ROLE ops $scope SET work_mem = '8MB'; ALTER ROLE "The job" $scope SET $setting});
	like(messages($shorten), qr/keeps the retention at 90 days/, "a role's value counts beside another role's settings $scope");
	sql(qq{ALTER ROLE ops $scope RESET ALL; ALTER ROLE "The job" $scope RESET ALL});
}

sql("ALTER DATABASE postgres SET $setting");
my $pooled = $node->background_psql('postgres');
sql('ALTER DATABASE postgres RESET ALL');
await_step();
is($pooled->query_safe(qq{SELECT FROM idem_set_retention('30 days'); SELECT FROM idem_maintain(); SELECT idem_get_retention('c')}),
	'30 days', 'a connection that is older than a RESET does not bring the value back');
$pooled->quit;

like(($node->psql('postgres', "LOAD 'idem_inbox'; ALTER ROLE ops SET idem_inbox.retention = 180"))[2],
	qr/WARNING: +idem_inbox.retention is obsolete/, 'storing the setting gets a warning');
is(messages($shorten) . retention(), '30 days', 'and a shorter value is ignored');

$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');
$node->safe_psql('portable', q{SELECT idem_set_retention('7 days')});
ok($node->log_contains('shortens the retention from 14 days to 7 days'), 'the portable edition logs a shortening too');

$node->stop;
done_testing();
