
# The C sources keep to their layers.
#
# Subject: tools
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use Test::More;

my $top = "$FindBin::RealBin/../../..";

plan skip_all => 'the sources are not built here'
  if !glob "$top/src/*/*/*.o";

my $said = qx("$top/tools/layers/run" 2>&1);
is($? . $said, '0', 'no call and no header from above, no circle');

done_testing();
