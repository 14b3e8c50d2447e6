# portable/idem_inbox.sql is what "make portable" would write.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemPortable;
use PostgreSQL::Test::Utils;
use Test::More;

my $script = IdemPortable::script();
my ($joined) = run_command([ 'sh', IdemPortable::path('portable/join') ]);

ok("$joined\n" eq $script, 'the file is current; if not, run "make portable"');

done_testing();
