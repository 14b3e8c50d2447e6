# A TAP test that hangs fails by a timeout, which names its file.
#
# Subject: tools
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

plan skip_all => 'only "make check" has this timeout' unless $ENV{IDEM_SANDBOX};

my $directory = PostgreSQL::Test::Utils::tempdir();

# It hangs until its directory is removed, when this test ends.
append_to_file("$directory/hanging.pl", 'sleep 1 while -e $0;');

local $ENV{TAP_TIMEOUT} = 1;
my @command = (
	'bash', '-c', '. "$0" && tap_prove "$1" "$1/hanging.pl"',
	"$FindBin::RealBin/../../support/tap.sh", $directory);
ok(!IPC::Run::run(\@command, '>&', "$directory/output"), 'a test that hangs fails');
like(slurp_file("$directory/output"), qr/^not ok .*hanging\.pl timed out after 1 s/m, 'and is named');

done_testing();
