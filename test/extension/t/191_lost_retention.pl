# A long idem_inbox.retention can get lost, and a shorter stored value then applies.
# idem_health() warns beforehand, and its hint keeps the records.  Otherwise the log says why they went.
#
# Tags: slow host

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my @options = (preload => 1, extension => 0, init => { allows_streaming => 1 }, conf => ['idem_inbox.worker = off']);
my $main = IdemTest::new_node('main', @options);
my @databases = qw(advised ignored);
my $setting = q{idem_inbox.retention = '90d'};

sub set_for_databases
{
	$main->safe_psql('postgres', "ALTER DATABASE $_ SET $setting") foreach @databases;
	return;
}

sub set_for_server
{
	$main->safe_psql('postgres', "ALTER SYSTEM SET $setting");
	$main->restart;
	return;
}

# Each of these loses the setting, and returns the server that has the databases afterwards.

sub restore_dumps
{
	foreach my $database (@databases)
	{
		my ($dump) = run_command([ 'pg_dump', $main->connstr($database) ]);

		$main->safe_psql('postgres', "DROP DATABASE $database; CREATE DATABASE $database");
		$main->safe_psql($database, $dump);
	}
	return $main;
}

sub copy_templates
{
	$main->safe_psql('postgres', "CREATE DATABASE copied TEMPLATE $_; DROP DATABASE $_; ALTER DATABASE copied RENAME TO $_")
	  foreach @databases;
	return $main;
}

sub reset_setting
{
	$main->safe_psql('postgres', "ALTER DATABASE $_ RESET idem_inbox.retention") foreach @databases;
	return $main;
}

sub misspell_name
{
	$main->adjust_conf('postgresql.auto.conf', 'idem_inbox.retention', undef);
	$main->append_conf('postgresql.conf', $setting =~ s/retention/retension/r);
	$main->restart;
	return $main;
}

sub fail_over
{
	my $standby = PostgreSQL::Test::Cluster->new('standby');

	$main->backup('base');
	$standby->init_from_backup($main, 'base', has_streaming => 1);
	$standby->adjust_conf('postgresql.auto.conf', 'idem_inbox.retention', undef);
	$standby->start;
	$standby->promote;
	return $standby;
}

sub upgrade
{
	my $new = IdemTest::new_node('new', @options, start => 0);

	IdemTest::binary_upgrade($main, $new);
	$main->start;
	return $new;
}

sub health
{
	my ($database, $columns) = @_;

	return $main->safe_psql($database, qq{SET ROLE pg_monitor; SELECT $columns FROM idem_health() WHERE "check" = 'retention'});
}

$main->safe_psql('postgres', 'CREATE DATABASE filled');
$main->safe_psql('filled', q{
	CREATE EXTENSION idem_inbox;
	SELECT idem_set_retention('30 days');
	SELECT idem_claim(n, 'c') FROM generate_series(1, 100) n});

foreach (
	[ 'a dump', \&set_for_databases, \&restore_dumps ],
	[ 'a template', \&set_for_databases, \&copy_templates ],
	[ 'RESET', \&set_for_databases, \&reset_setting ],
	[ 'a misspelled name', \&set_for_server, \&misspell_name ],
	[ 'a failover', \&set_for_server, \&fail_over ],
	[ 'pg_upgrade', \&set_for_server, \&upgrade ])
{
	my ($name, $set, $lose) = @$_;

	$main->safe_psql('postgres', "CREATE DATABASE $_ TEMPLATE filled") foreach @databases;
	$set->();
	$main->safe_psql($_, q{SELECT idem_maintain(); SELECT idem_age('40 days'); SELECT idem_maintain()}) foreach @databases;
	like(health('advised', 'status, detail'), qr/^warning\|.* set to 90 days, .* only 30 days/, "$name: health warns before");
	is(($main->psql('advised', health('advised', 'hint')))[2], '', "$name: the hint runs without a warning");
	is(health('advised', 'status'), 'ok', "$name: and ends that of health");

	my $node = $lose->();
	my $log_start = -s $node->logfile;
	my %kept;

	foreach my $database (@databases)
	{
		$node->safe_psql($database, 'SELECT idem_maintain();' x 3);
		$kept{$database} = $node->safe_psql($database, 'SELECT count(*) FROM idem_inbox');
	}
	is_deeply(\%kept, { advised => 100, ignored => 0 }, "$name: only the hint keeps the records");
	is_deeply(
		[ slurp_file($node->logfile, $log_start) =~ /shortens the retention (.*)\n.* database "(\w+)".* no longer set/g ],
		[ 'from 7776000 s to 2592000 s', 'ignored' ], "$name: the log says once why the others went");

	$node->stop if $node != $main;
	$main->safe_psql('postgres', "DROP DATABASE $_") foreach @databases;
}

$main->stop;
done_testing();
