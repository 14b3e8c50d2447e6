# A long idem_inbox.retention can get lost in many ways.  None of them lets the shorter value of
# idem_set_retention() apply.
#
# Subject: maintenance
# Depth: quick
# Tags: host

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my @options = (preload => 1, extension => 0, init => { allows_streaming => 1 }, conf => ['client_min_messages = error']);
my $main = IdemTest::new_node('main', @options);
my $setting = q{idem_inbox.retention = '90d'};

sub set_for_database
{
	$main->safe_psql('postgres', "ALTER DATABASE shop SET $setting");
	return;
}

sub set_for_server
{
	$main->safe_psql('postgres', "ALTER SYSTEM SET $setting");
	$main->restart;
	return;
}

# Each of these loses the setting, and returns the server that has the database afterwards.

sub restore_dump
{
	my ($dump) = run_command([ 'pg_dump', $main->connstr('shop') ]);

	$main->safe_psql('postgres', 'DROP DATABASE shop; CREATE DATABASE shop');
	$main->safe_psql('shop', $dump);
	return $main;
}

sub copy_template
{
	$main->safe_psql('postgres', 'CREATE DATABASE copied TEMPLATE shop; DROP DATABASE shop; ALTER DATABASE copied RENAME TO shop');
	return $main;
}

sub reset_setting
{
	$main->safe_psql('postgres', 'ALTER DATABASE shop RESET idem_inbox.retention');
	return $main;
}

# The setting that it has hidden is shorter.
sub uncover_setting
{
	$main->safe_psql('postgres', q{ALTER ROLE ALL SET idem_inbox.retention = 180});
	return reset_setting();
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

sub survivors
{
	my ($node) = @_;

	$node->safe_psql('shop', 'SELECT idem_maintain();' x 3);
	return $node->safe_psql('shop', 'SELECT count(*) FROM idem_inbox');
}

$main->safe_psql('postgres', 'CREATE DATABASE filled');
$main->safe_psql('filled', q{
	CREATE EXTENSION idem_inbox;
	SELECT idem_set_retention('30 days');
	SELECT idem_claim(n, 'c') FROM generate_series(1, 100) n});

foreach (
	[ 'a dump', \&set_for_database, \&restore_dump ],
	[ 'a template', \&set_for_database, \&copy_template ],
	[ 'RESET', \&set_for_database, \&reset_setting ],
	[ 'a shorter setting', \&set_for_database, \&uncover_setting ],
	[ 'a misspelled name', \&set_for_server, \&misspell_name ],
	[ 'a failover', \&set_for_server, \&fail_over ],
	[ 'pg_upgrade', \&set_for_server, \&upgrade ])
{
	my ($name, $set, $lose) = @$_;

	$main->safe_psql('postgres', 'CREATE DATABASE shop TEMPLATE filled; ALTER ROLE ALL RESET ALL');
	$set->();
	$main->safe_psql('shop', q{SELECT idem_maintain(); SELECT idem_age('40 days')});

	my $node = $lose->();

	is(survivors($node), 100, "$name: the records stay");
	$node->safe_psql('shop', q{SELECT idem_set_retention('30 days')});
	is(survivors($node), 0, "$name: until idem_set_retention() is called");

	$node->stop if $node != $main;
	$main->safe_psql('postgres', 'DROP DATABASE shop');
}

$main->stop;
done_testing();
