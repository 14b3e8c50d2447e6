# Every copy of the version agrees with META.json.
#
# Subject: tools
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use IPC::Run;
use Test::More;

my $output;
ok(IPC::Run::run(["$FindBin::RealBin/../../../tools/release/version"], '>&', \$output),
	'the copies of the version are current (make version)') or diag $output;

done_testing();
