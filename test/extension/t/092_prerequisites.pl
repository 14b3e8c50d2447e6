# Where they install nothing, "make try", "make demo" and "make check" name all that is missing at once.
#
# Subject: tools
# Depth: quick

use strict;
use warnings;

use FindBin;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $top = "$FindBin::RealBin/../../..";

# A function that the server's minor version lacks must not wait to be missed at the server's start.
my $build = PostgreSQL::Test::Utils::tempdir();
append_to_file("$build/newer.c", "int newer(void);\nint newer(void) { return OnlyInLaterMinorVersions(); }\n");
command_fails_like([ 'env', 'LC_ALL=C', 'make', '-C', $build, '-f', "$top/Makefile", 'COPT=', 'newer.o' ],
	qr/error: .*OnlyInLaterMinorVersions/, 'a call of an undeclared function fails the build');

# Stand-ins for tools that do not understand GNU's options, and for a Perl without IPC::Run.
my $tools = PostgreSQL::Test::Utils::tempdir();
foreach my $name (qw(tar realpath perl))
{
	append_to_file("$tools/$name", "#!/bin/sh\nexit 1\n");
	chmod 0755, "$tools/$name" or die "could not make $name executable: $!\n";
}

local %ENV = (PATH => "$tools:$ENV{PATH}", SANDBOX_INSTALLS => 'no', PG_CONFIG => "$tools/pg_config");
foreach my $script (qw(tools/try/run tools/demo/run test/run))
{
	my $output;

	ok(!IPC::Run::run(["$top/$script"], '<', \undef, '>&', \$output), "$script stops");
	like($output, qr/\AInstall the following, and try again:\n(?:- .*\n(?: {4}.*\n)+)+\z/,
		'with one message, which has a remedy for each entry');
	like($output, qr/GNU coreutils.*GNU tar.*A PostgreSQL server/s, 'it names what is missing');
	unlike($output, qr/GNU sed|GNU make|Bash/, 'but not what is there');
	is(!!($output =~ /IPC::Run/), $script eq 'test/run', 'only the tests need Perl');
}

command_fails_like([ 'make', '-n', '-C', $top ], qr/Could not run .*pg_config\. Install/,
	'a plain "make" fails without pg_config');

done_testing();
