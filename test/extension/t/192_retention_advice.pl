# No hint about idem_inbox.retention shortens a retention, in its own database or in another.
# A short value gets a warning when it is stored, and a shortening is logged.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

# The worker skips templates, so it takes no step between a mistake and its correction.
my $node = IdemTest::new_node('main', preload => 1, extension => 0);
my $set = 'SET idem_inbox.retention =';

sub messages
{
	my ($sql) = @_;

	return ($node->psql('shop', $sql))[2];
}

sub health
{
	my ($columns) = @_;

	return $node->safe_psql('shop', qq{SELECT $columns FROM idem_health() WHERE "check" = 'retention'},
		extra_params => [ '-U', 'monitor' ]);
}

# What the worker would apply.
sub retention_of
{
	my ($database) = @_;

	return $node->safe_psql($database, q{SELECT idem_get_retention('c')});
}

sub start_over
{
	$node->safe_psql('shop', q{
		ALTER SYSTEM RESET ALL;
		DELETE FROM pg_db_role_setting;
		SELECT idem_set_retention('30 days')});
	return;
}

foreach my $database (qw(shop other))
{
	$node->safe_psql('postgres', "CREATE DATABASE $database IS_TEMPLATE true");
	$node->safe_psql($database, q{CREATE EXTENSION idem_inbox; SELECT idem_set_retention('30 days')});
}
$node->safe_psql('shop', q{
	CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
	CREATE ROLE scheduler LOGIN;
	CREATE ROLE reader;
	SELECT idem_grant('scheduler', 'operator');
	SELECT idem_claim(n, 'c') FROM generate_series(1, 100) n;
	SELECT idem_age('20 days')});

# The settings, the finding, and the retention after its hint.
foreach (
	[ "ALTER SYSTEM $set '90d'", 'set to 90 days', '90 days' ],
	[ "ALTER SYSTEM $set '7d'; ALTER DATABASE shop $set '90d'", 'set to 90 days', '90 days' ],
	[ "ALTER DATABASE shop $set 2147483647", 'set to 24855 days', '24855 days 03:14:07' ],
	[ "ALTER ROLE scheduler $set '90d'", 'set to 90 days', '90 days' ],
	[ "ALTER SYSTEM $set '14d'", 'expire earlier.* 14 days for the server', '30 days' ],
	[ "ALTER DATABASE shop $set '14d'", 'expire earlier.* 14d for this database', '30 days' ],
	[ "ALTER ROLE ALL $set '14d'", 'expire earlier.* 14d for this database', '30 days' ],
	[ "ALTER ROLE scheduler $set '14d'", 'expire earlier.* 14d for role scheduler', '30 days' ],
	[ "ALTER SYSTEM $set '7d'; ALTER ROLE scheduler $set '14d'", 'scheduler and 7 days for the server', '30 days' ],
	[ "ALTER SYSTEM $set '90d'; ALTER ROLE scheduler $set '14d'", 'expire earlier', '90 days' ],
	[ "ALTER SYSTEM $set 90", 'under an hour', '30 days' ],
	[ "ALTER SYSTEM $set 1; ALTER DATABASE shop $set 90", 'under an hour', '30 days' ],
	[ "SELECT idem_set_retention('1 year 1 mon'); ALTER DATABASE shop $set 90", 'under an hour', '390 days' ],
	[ "ALTER ROLE CURRENT_USER $set '400d'", 'worker applies a retention of 400 days', '400 days' ],
	[ "ALTER ROLE CURRENT_USER $set '400d'; ALTER DATABASE shop $set 90", 'under an hour', '400 days' ],
	[ "ALTER ROLE CURRENT_USER $set '30d'; ALTER DATABASE shop $set '7d'", 'worker applies', '30 days' ],
	[ "ALTER ROLE CURRENT_USER $set '7d'", 'worker applies a retention of 7 days', '30 days' ])
{
	my ($settings, $finding, $expected) = @$_;

	$node->safe_psql('shop', $settings);
	$node->restart;
	my $other = retention_of('other');

	like(health('status, detail'), qr/^warning\|.*$finding/s, $settings);
	$node->safe_psql('shop', health('hint'));
	$node->restart;
	$node->safe_psql('shop', 'SELECT idem_maintain()', extra_params => $_) foreach [], [ '-U', 'scheduler' ];
	is_deeply(
		[ health('status'), retention_of('shop'), retention_of('other'), $node->safe_psql('shop', 'SELECT count(*) FROM idem_inbox') ],
		[ 'ok', $expected, $other, 100 ], 'the hint ends the warning, keeps the records and spares the other database');
	start_over();
}

# A database's setting would not override these, so the hint leaves the statement to the reader.
$node->safe_psql('shop', 'GRANT SET ON PARAMETER idem_inbox.retention TO scheduler');
foreach my $scope ('ALTER ROLE scheduler', '')
{
	my $in_session = sub {
		my ($value, $sql) = @_;

		$node->safe_psql('shop', "$scope $set $value");
		return $node->safe_psql('shop', $scope ? $sql : "$set $value; $sql", extra_params => [ '-U', 'scheduler' ]);
	};
	my $finding = q{SELECT status, hint FROM idem_health() WHERE "check" = 'retention'};

	like($in_session->(90, $finding), qr/^warning\|-- Lengthen .* where this role or session sets it/, "$scope $set 90");
	is($in_session->("'30d'", "SELECT FROM idem_maintain(); $finding; SELECT count(*) FROM idem_inbox"),
		"ok|\n100", 'a longer value there ends the warning, and keeps the records');
	start_over();
}

foreach my $settings (
	"ALTER ROLE reader $set '90d'; ALTER DATABASE other $set '90d'",
	"ALTER ROLE monitor $set '7d'; ALTER DATABASE other $set '7d'",
	"CREATE ROLE team; SELECT idem_grant('team', 'operator'); ALTER ROLE team $set '7d'",
	"ALTER ROLE scheduler $set '7d'; ALTER ROLE scheduler IN DATABASE shop $set '30d'",
	"ALTER SYSTEM $set '7d'; ALTER ROLE ALL $set '7d'; ALTER DATABASE shop $set '30d'")
{
	$node->safe_psql('shop', $settings);
	$node->restart;
	is(health('status'), 'ok', "a value that maintenance cannot have is no finding: $settings");
	start_over();
}
$node->restart;

$node->safe_psql('shop', "ALTER DATABASE shop $set '25d'");
like(health('hint'), qr/unless the shorter value is meant; then store that/, 'a shorter setting may be meant');
$node->safe_psql('shop', q{SELECT idem_set_retention('25 days')});
is(health('status') . ' ' . retention_of('shop'), 'ok 25 days', 'and storing it ends the warning');
like(messages(q{SELECT idem_set_retention('30 days')}), qr/HINT: +Give the setting the same value, for this database/,
	'idem_set_retention() warns of a shorter setting too');
is(messages("ALTER DATABASE shop $set '30d'; SELECT idem_set_retention('30 days')"), '', 'until its hint is followed');
is(retention_of('shop'), '30 days', 'which puts the stored value in force');

foreach my $scope ('SYSTEM', 'DATABASE shop', 'ROLE CURRENT_USER')
{
	is(scalar(() = messages("ALTER $scope $set 3599") =~ /WARNING: +a retention of 3599 s is under an hour/g),
		1, "ALTER $scope warns of a short value");
	is(messages("ALTER $scope $set '1h'; ALTER $scope $set '30d'"), '', 'but a new session and a longer value get no warning');
}
start_over();

# A restore of an inbox with 30 days into one with 90
foreach ([ extension => '30 days', 'from 7776000 s to 2592000 s' ], [ portable => '90 days' ])
{
	my ($edition, $expected, @logged) = @$_;

	$node->safe_psql('postgres', "CREATE DATABASE $edition IS_TEMPLATE true");
	$edition eq 'portable' ? IdemPortable::install($node, $edition) : $node->safe_psql($edition, 'CREATE EXTENSION idem_inbox');
	$node->safe_psql('postgres', "CREATE DATABASE merged_$edition TEMPLATE $edition IS_TEMPLATE true");
	$node->safe_psql($edition, q{SELECT idem_set_retention('30 days'), idem_claim('m', 'c'); SELECT idem_maintain()});
	$node->safe_psql("merged_$edition", q{SELECT idem_set_retention('90 days'); SELECT idem_maintain()});

	my $log_start = -s $node->logfile;
	my ($dump) = run_command([ 'pg_dump', '--data-only', $node->connstr($edition) ]);

	$node->safe_psql("merged_$edition", $_) foreach $dump, 'SELECT idem_maintain();' x 2;
	is(retention_of("merged_$edition"), $expected, "$edition: a merge leaves $expected");
	is_deeply([ slurp_file($node->logfile, $log_start) =~ /LOG: .* shortens the retention (.*)/g ],
		\@logged, "$edition: the log has a line if that is shorter");
}

$node->safe_psql('portable', q{SELECT idem_set_retention('7 days')});
ok($node->log_contains('shortens the retention from 30 days to 7 days'), 'the portable edition logs the call');

$node->stop;
done_testing();
