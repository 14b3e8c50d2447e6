
# The C sources are formatted as pgindent does; the diagrams and the tables of
# messages are made.
#
# Subject: tools
# Depth: quick
# Tags: host
# Packages: pg-bsd-indent? graphviz

use strict;
use warnings;

use FindBin;
use Test::More;

my $diff;

SKIP:
{
	skip 'pg_bsd_indent 2.1.1 is not installed, and later ones format otherwise', 1
	  if (qx(pg_bsd_indent --version 2>&1) // '') !~ /^pg_bsd_indent 2\.1\.1 /;

	$diff = qx("$FindBin::RealBin/../../../tools/format/run" 2>&1);
	is($? . $diff, '0', 'sources are formatted (make format)');
}

SKIP:
{
	skip 'graphviz is not installed', 1
	  if system('command -v dot >/dev/null') != 0;

	$diff = qx("$FindBin::RealBin/../../../tools/diagrams/run" 2>&1);
	is($? . $diff, '0', 'diagrams are what their text makes (tools/diagrams/run --fix)');
}

$diff = qx("$FindBin::RealBin/../../../tools/errors/run" 2>&1);
is($? . $diff, '0', 'the manual lists the SQLSTATEs, and has the pages that hints name');

done_testing();
