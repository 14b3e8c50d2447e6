# Everything that applies or reports the retention in force gives the same answer, apart from
# the differences that are listed here.  The rule is in src/consumer/database_retention.c.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTwoReaders qw(create_inbox copy_without_library);
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ 'search_path = inbox', 'client_min_messages = error', 'idem_inbox.worker = off' ]);

# What has happened to the inbox, in this order:
#
#	stored		idem_set_retention()
#	minimum		idem_set_min_retention()
#	applied		maintenance has run with this value of idem_inbox.retention
#	restored	a restore has brought this for idem_set_retention(), without its checks
#
# and what idem_inbox.retention is now:
#
#	server		in the configuration
#	removed		in the configuration until the last reload
#	unloaded	in a file that the server has not yet reloaded
#	database	for the database
#	scheduler	for another role that may run maintenance
#
# All readers answer "days", except those in "but".
my $view_omits_hold = 'the view shows what applies once the setting is removed';
my @cases = (
	{ days => 14 },
	{ days => 30, stored => '30 days' },
	{ days => 3, stored => '3 days' },
	{ days => 360, stored => '1 year' },
	{ days => 20, minimum => '20 days' },
	{ days => 14, minimum => '2 days' },
	{ days => 30, stored => '30 days', minimum => '20 days' },
	{ days => 20, minimum => '20 days', restored => '5 days' },
	{ days => 90, database => '90d' },
	{ days => 2, server => '2d' },
	{ days => 90, server => '2d', database => '90d' },
	{ days => 2, stored => '30 days', database => '2d' },
	{ days => 20, minimum => '20 days', database => '2d' },
	{ days => 2, applied => '90d', database => '2d' },

	# An override that is gone
	{ days => 90, applied => '90d' },
	{ days => 14, applied => '2d' },
	{ days => 30, stored => '30 days', applied => '90d' },
	{
		days => 30, stored => '30 days', applied => '90d', removed => '90d',
		but => { without_library => [ 90, 'the script cannot tell a removed setting from an empty, invalid one' ] }
	},

	# An override that has become invalid
	{ days => 30, stored => '30 days', database => '180 days' },
	{ days => 30, stored => '30 days', applied => '2d', database => '180 days' },
	{ days => 90, applied => '90d', database => '180 days' },
	{ days => 120, minimum => '120 days', applied => '90d', database => '180 days' },
	{ days => 90, stored => '30 days', applied => '90d', database => '180 days', but => { view => [ 30, $view_omits_hold ] } },
	{ days => 90, stored => '30 days', applied => '90d', server => '180 days', but => { view => [ 30, $view_omits_hold ] } },
	{ days => 90, applied => '90d', server => '7d', database => '180 days' },
	{ days => 7, applied => '90d', server => '180 days', database => '7d' },
	{
		days => 30, stored => '30 days', applied => '90d', scheduler => '180 days',
		but => { health => [ 90, 'the check also speaks for the other roles that may run maintenance' ] }
	},
	{
		days => 90, stored => '30 days', applied => '90d', unloaded => '90d',
		but => {
			view => [ 30, $view_omits_hold ],
			health => [ 30, 'the check does not look for a line that is newer than the last reload' ],
			without_library => [ 30, 'the script reads no file' ]
		}
	});

sub scripts
{
	my @names = @_;

	return join '', map { "\\i '" . IdemPortable::path("portable/$_.sql") . "'\n" } @names;
}

# Each prints an interval.  Maintenance comes last, because it changes the state.
my @readers = (
	[ library => q{SELECT idem_get_retention('c')} ],
	[ view => 'SELECT DISTINCT retention FROM idem_generation' ],
	[ health => q{SELECT substring(detail FROM 'The retention is (.*?) \(source') FROM idem_health() WHERE "check" = 'retention'} ],
	[ export => 'BEGIN;' . scripts('export') . 'SELECT retention FROM idem_export_setting; ROLLBACK' ],
	[ without_library => scripts(qw(without-library export)) . 'SELECT retention FROM idem_export_setting' ],
	[ maintenance => 'SELECT FROM idem_maintain(); SELECT retention FROM idem_ring' ]);

# The interval in the output's last line, if that is a whole number of days.
sub in_days
{
	my ($output) = @_;

	return $output =~ /^(\d+) days\z/m ? $1 : $output =~ /^(\d+):00:00\z/m ? $1 / 24 : $output =~ s/^1 year\z/360/mr;
}

sub prepare
{
	my (%case) = @_;

	$node->safe_psql('postgres', 'DROP DATABASE IF EXISTS shop; CREATE DATABASE shop TEMPLATE fresh');
	$node->safe_psql('shop', join ';',
		$case{stored} ? "SELECT idem_set_retention('$case{stored}')" : (),
		$case{minimum} ? "SELECT idem_set_min_retention('$case{minimum}')" : (),
		$case{applied} ? "SET idem_inbox.retention = '$case{applied}'; SELECT idem_maintain()" : (),
		$case{restored} ? "SELECT idem_maintain(); UPDATE idem_ring SET configured_retention = '$case{restored}'" : ());
	copy_without_library($node, 'shop', 'lost');
	foreach my $database (qw(shop lost))
	{
		$node->safe_psql('postgres', "ALTER DATABASE $database SET idem_inbox.retention = '$case{database}'")
		  if $case{database};
		$node->safe_psql('postgres', "ALTER ROLE scheduler IN DATABASE $database SET idem_inbox.retention = '$case{scheduler}'")
		  if $case{scheduler};
	}
	if (my $value = $case{server} // $case{removed})
	{
		IdemTest::write_retention($node, $value);
		IdemTest::reload($node);
	}
	IdemTest::write_retention($node, $case{server} // $case{unloaded});
	IdemTest::reload($node) if $case{removed};
	return;
}

create_inbox($node, 'fresh');
$node->safe_psql('fresh', q{CREATE ROLE scheduler LOGIN; SELECT idem_grant('scheduler', 'operator'), idem_register('c')});
foreach my $case (@cases)
{
	my $name = join(', ', map { "$_ $case->{$_}" } grep { !/^(?:days|but)$/ } sort keys %$case) || 'nothing set';

	prepare(%$case);
	foreach my $reader (@readers)
	{
		my ($who, $sql) = @$reader;
		my ($days, $reason) = @{ $case->{but}{$who} // [ $case->{days} ] };

		is(in_days($node->safe_psql($who eq 'without_library' ? 'lost' : 'shop', $sql)),
			$days, "$name: $who says $days days" . ($reason ? ", because $reason" : ''));
	}
	IdemTest::write_retention($node, undef);
	$node->restart if $case->{server} || $case->{removed};
}

$node->stop;
done_testing();
