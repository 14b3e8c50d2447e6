# The README's installation removes an old record on a stock server, and so does a server
# that preloads the library.  "make check-minors" runs this on the oldest minor versions.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemExamples qw(example);
use IdemTest qw(bare_claims);
use Test::More;

my $node = stock_server('main');

unlike(install_inbox($node, 'shop'), qr/WARNING/, "the README's installation gives no warning");
deliver($node, 'shop');
expires($node, 'shop', 'without a restart');

$node->append_conf('postgresql.conf', example('docs/start/production.md', 'preload'));
$node->restart;
deliver($node, 'shop');
expires($node, 'shop', 'with preloading');

$node->stop;
done_testing();
