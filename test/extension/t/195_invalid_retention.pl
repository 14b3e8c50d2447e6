# An invalid idem_inbox.retention keeps what the override before it has protected, and nothing else.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'idem_inbox.worker = off', 'client_min_messages = error' ]);
my $set = 'SET idem_inbox.retention =';
my $steps = 'SELECT FROM idem_maintain();' x 3;
my $count = 'SELECT count(*) FROM idem_inbox';

sub sql
{
	my ($sql, $role) = @_;

	return $node->safe_psql('postgres', $sql, extra_params => [ $role ? ('-U', $role) : () ]);
}

sub health
{
	my ($columns) = @_;

	return sql(qq{SELECT $columns FROM idem_health() WHERE "check" = 'retention'}, 'app');
}

# The records that are left after maintenance in a new session.
sub survivors
{
	return sql("$steps $count", 'scheduler');
}

# Sets the value in postgresql.conf, or removes it, and waits until new sessions have that.
sub in_file
{
	my ($value) = @_;

	IdemTest::write_retention($node, $value);
	IdemTest::reload($node);
	return;
}

# Ten records of 60 days, for which the stored retention is too short.
sub old_records
{
	sql(qq{
		SELECT idem_reset(), idem_set_retention('30 days');
		SELECT idem_claim(n, 'c') FROM generate_series(1, 10) n;});
	survivors();
	sql(q{SELECT idem_age('60 days')});
	return;
}

sub is_held
{
	my ($value, $name) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;    ## no critic (ProhibitPackageVars)

	is(survivors(), 10, "$name: the records stay");
	like(health('status, detail'), qr/^warning\|The retention is 90 days \(source: earlier override\).* its value '$value' is not in effect/,
		"$name: the application is warned");
	return;
}

sub is_released
{
	my ($name) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;    ## no critic (ProhibitPackageVars)

	is(survivors() . ' ' . health('status'), '0 ok', "$name: the records expire");
	return;
}

# Only a session that has not loaded the library accepts an invalid value.
sub mistype
{
	my ($scope) = @_;

	sql("ALTER $scope $set '90d'");
	old_records();
	sql("ALTER $scope $set '180 days'");
	return;
}

sql(q{
	CREATE ROLE app LOGIN;
	CREATE ROLE scheduler LOGIN;
	SELECT idem_grant('app', 'monitor'), idem_grant('scheduler', 'operator')});

# A value that has never had an effect protects nothing.  The first call replaces the default.
in_file('30 days');
foreach my $retention ('7 days', '1 day')
{
	sql(qq{SELECT idem_claim('m', 'c'); $steps SELECT idem_age('$retention'); SELECT idem_age('1 day')});
	is(survivors(), 1, "a record is kept until the retention is $retention");
	sql(qq{SELECT idem_set_retention('$retention')});
	is(survivors(), 0, "shortened to $retention: the record expires");
}
like(health('status, detail'), qr/^warning\|.*idem_inbox.retention of the server .* is not valid/s,
	'the application is warned of that value');
unlike(health('detail, hint'), qr/30 days|\.conf/, 'but learns nothing else about the file');
like(sql(q{SELECT detail FROM idem_health() WHERE "check" = 'retention'}), qr/'30 days' is not valid, and is ignored\.\z/,
	'a superuser sees the value instead');
in_file(undef);
is(health('status'), 'ok', 'removing the line ends the warning');
ok($node->log_contains('shortens the retention from 604800 s to 86400 s'), 'the log still has the shortening');

foreach my $value ('180 days', '', '0')
{
	in_file('90d');
	old_records();
	in_file($value);
	is_held($value, "'$value' in the file");
}
is(sql(q{SELECT idem_get_retention('c')}), '90 days', 'idem_get_retention() has the retention that is kept');
unlike(health('hint'), qr/postgresql\.conf/, 'the application does not learn the path of the file');
sql(q{SELECT idem_set_retention('7 days')});
is_held('0', 'as under the override, after a shorter idem_set_retention()');

my $session = $node->background_psql('postgres');
$session->query_safe($steps);
$node->adjust_conf('postgresql.conf', 'idem_inbox.retention', undef);
is(survivors(), 10, 'an edit of the file ends nothing before the reload');
in_file(undef);
is($session->query_safe("$steps $count"), 0, 'after the reload, even an open session lets the records expire');
$session->quit;

foreach my $scope ('DATABASE postgres', 'ROLE ALL', 'ROLE scheduler', 'ROLE scheduler IN DATABASE postgres')
{
	mistype($scope);
	is_held('180 days', $scope);
	sql("ALTER $scope RESET idem_inbox.retention");
	is_released("$scope, after RESET");
}

# A pooled connection does not get the corrected value.
mistype('DATABASE postgres');
$session = $node->background_psql('postgres');
$session->query_safe($steps);
sql("ALTER DATABASE postgres $set '180d'");
is($session->query_safe("$steps $count"), 10, 'a session that is older than the correction keeps the records');
sql('ALTER DATABASE postgres RESET idem_inbox.retention');
is($session->query_safe("$steps $count"), 0, 'until the setting is reset');
$session->quit;

# An open session keeps a valid value that has been raised, so retention.md offers the minimum.
sql("ALTER DATABASE postgres $set '35d'");
$session = $node->background_psql('postgres');
$session->query_safe($steps);
sql("ALTER DATABASE postgres $set '90d'");
old_records();
sql(q{SELECT idem_set_min_retention('90 days')});
is($session->query_safe("$steps $count"), 10, 'the minimum keeps the records in a session with an earlier value');
sql(q{SELECT idem_set_min_retention(NULL)});
is(survivors(), 10, 'a new session keeps them without it');
is($session->query_safe("$steps $count"), 0, 'but the open one does not');
$session->quit;

# The settings of other roles and databases hold nothing, and a valid value outranks an invalid one.
mistype('DATABASE postgres');
sql(qq{
	ALTER DATABASE postgres RESET idem_inbox.retention;
	ALTER ROLE app $set '180 days';
	ALTER DATABASE template1 $set '180 days'});
is(survivors(), 0, "another role's or database's invalid value keeps no records");
sql('ALTER ROLE app RESET ALL; ALTER DATABASE template1 RESET ALL');
mistype('ROLE ALL');
sql("ALTER DATABASE postgres $set '1d'");
is(survivors(), 0, 'a valid, shorter value for the database still wins');
sql('ALTER ROLE ALL RESET ALL; ALTER DATABASE postgres RESET ALL');

sql("ALTER DATABASE postgres $set '90d'");
old_records();
sql('ALTER DATABASE postgres RESET idem_inbox.retention');
is(sql("$set '180 days'; $steps $count"), 10, "a session's own invalid value keeps the records");
is(sql("$set '180d'; $steps RESET idem_inbox.retention; $steps $count"), 0, 'but not a valid one that it has reset');

foreach my $value ('180 days', '')
{
	sql("ALTER DATABASE postgres $set '$value'");
	unlike(($node->psql('postgres', q{SET client_min_messages = warning; SELECT idem_set_retention('30 days')}))[2],
		qr/ERROR|overrides the stored/, "idem_set_retention() does not take '$value' for an override");
}
sql('ALTER DATABASE postgres RESET idem_inbox.retention');

# The hints keep the records, and end the warning.
foreach my $scope ('SYSTEM', 'DATABASE postgres', 'ROLE scheduler')
{
	if ($scope eq 'SYSTEM')
	{
		in_file('90d');
		old_records();
		in_file('180 days');
	}
	else
	{
		in_file(undef);
		mistype($scope);
	}
	# A value for all databases is first overridden in this one, and then reset.
	foreach (1 .. ($scope eq 'ROLE scheduler' ? 2 : 1))
	{
		my $hint = health('hint');

		like($hint, qr/retention = '90d';/, 'the hint counts in days') if $scope =~ /^DATABASE/;
		unlike(($node->psql('postgres', "SET client_min_messages = warning;\n$hint"))[2], qr/ERROR|overrides the stored/,
			"$scope: the hint runs without a false warning");
		survivors();
	}
	if ($scope eq 'SYSTEM')
	{
		like(health('hint'), qr/-- Remove it, and reload/, 'the warning stays while the file has the invalid value');
		in_file(undef);
	}
	is(survivors() . ' ' . health('status'), '10 ok', "$scope: the hint keeps the records");
	sql('DELETE FROM pg_db_role_setting');
}

# With preloading, an invalid value counts from the next start on.
in_file('7d');
mistype('DATABASE postgres');
$node->append_conf('postgresql.conf', q{shared_preload_libraries = 'idem_inbox'});
$node->restart;
is_held('180 days', "preloaded, above the server's shorter value");
in_file('90d');
sql('ALTER DATABASE postgres RESET idem_inbox.retention');
in_file('180 days');
$node->restart;
is_held('180 days', 'preloaded, in the file');
in_file('180 days');
is_held('180 days', 'preloaded, after a reload');
in_file(undef);
is_released('preloaded, once the line is removed');

in_file('90d');
old_records();
in_file(undef);
$node->stop;
system_or_bail('pg_ctl', '-D', $node->data_dir, '-l', $node->logfile, '-o', '-c idem_inbox.retention=180days', 'start');
$node->_update_pid(1);    ## no critic (ProtectPrivateSubs)
is_held('180days', 'on the command line');
$node->stop;

# The objects of 1.14 cannot tell an override from a shortened retention.
$node->adjust_conf('postgresql.conf', 'shared_preload_libraries', undef);
$node->start;
in_file('30 days');
sql('CREATE DATABASE older');
is( $node->safe_psql('older', qq{
		CREATE EXTENSION idem_inbox VERSION '1.14';
		SELECT FROM idem_claim('m', 'c'); $steps
		SELECT FROM idem_age('10 days');
		SELECT FROM idem_set_retention('7 days'); $steps $count}),
	0, 'idem_set_retention() also shortens before ALTER EXTENSION UPDATE');

$node->stop;
done_testing();
