# portable/idem_inbox.sql is what "make portable" would write, and has nothing
# that migration runners rewrite.
#
# Subject: portable
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use PostgreSQL::Test::Utils;
use Test::More;

my $script = IdemPortable::script();
my ($joined) = run_command([ 'sh', IdemPortable::path('schema/join') ]);

ok("$joined\n" eq $script, 'the file is current; if not, run "make portable"');
unlike($script, qr/[?]/, 'no question mark, a parameter for knex, JDBC and others');
unlike($script, qr/(?<![:\w]):\w/, 'no named parameter, as in SQLAlchemy');
unlike($script, qr/[\$][\d{]/, 'no numbered parameter, and no placeholder of Flyway or Liquibase');
unlike($script, qr/[\\]|[^\n\t -~]/, 'only ASCII, without backslashes');

done_testing();
