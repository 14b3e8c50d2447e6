# A short storm: sessions of several databases claim at random while records
# are packed, tables are rebuilt beneath them, and backends and the server are
# killed.  "make check-storm" is a longer one.
#
# STORM_SECONDS=300 make check TESTS=tap PROVE_TESTS=test/extension/t/023_storm.pl
#
# Subject: claim
# Depth: all
# Tags: host no-valgrind
# Packages: python3 python3-psycopg2 postgresql-%-repack

use strict;
use warnings FATAL => 'all';

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $python = '/usr/bin/python3';
my $missing = 'python3-psycopg2 is missing, there is NO storm';

if (system("$python -c 'import psycopg2' >/dev/null 2>&1") != 0)
{
	diag($missing);
	plan skip_all => $missing;
}

# The extension is where the settings in this file say it is, if there is one.
my $conf = $ENV{TEMP_CONFIG} // '/dev/null';

local $ENV{PYTHONDONTWRITEBYTECODE} = 1;
foreach my $preload (qw(no yes))
{
	local $ENV{STORM_PRELOAD} = $preload;
	my $server = $preload eq 'yes' ? 'preloaded' : 'defaults';

	open(my $storm, '-|', $python, "$FindBin::RealBin/../../stress/storm/storm.py",
		PostgreSQL::Test::Utils::tempdir_short(), $conf, $ENV{STORM_SECONDS} || 40, $ENV{STORM_SEED} || 1)
	  or die "could not run the storm: $!";
	while (my $line = <$storm>)
	{
		chomp $line;
		if ($line =~ /^(not )?ok - (.*)/)
		{
			ok(!$1, "$server: $2");
		}
		elsif ($line =~ /^#\s?(.*)/)
		{
			note($1);
		}
	}
	close($storm);
	is($?, 0, "$server: the storm came to its end");
}

done_testing();
