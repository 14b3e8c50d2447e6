# Runs a release's tests of its .NET packages, built in $RELEASE_DOTNET, against
# both editions of this build.  Those that need a broker are left out.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support";
use IdemTest;
use IPC::Run;
use JSON::PP;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1, extension => 0, init => { extra => [ '--encoding=UTF8' ] },
	conf => [ 'idem_inbox.worker = off', 'idem_inbox.lone_claim = warning', 'idem_inbox.lease = 5min' ]);
my $user = $node->safe_psql('postgres', 'CREATE DATABASE tests; SELECT current_user');
my $results = $node->basedir . '/results.json';
my @classes = qw(InboxTests TransactionTests OnExtension OnPortable);

# The tests of 1.6 and later read libpq's variables, and earlier ones NPGSQL.
local @ENV{qw(PGHOST PGPORT PGUSER)} = ($node->host, $node->port, $user);
local $ENV{NPGSQL} = sprintf 'Host=%s;Port=%d;Username=%s', $node->host, $node->port, $user;
IPC::Run::run([ 'dotnet', "$ENV{RELEASE_DOTNET}/Tests.dll", qw(-reporter silent -result-ctrf),
	$results, map { ('-class', "*$_") } @classes ]);

my $cases = decode_json(slurp_file($results))->{results}{tests};
cmp_ok(scalar @$cases, '>', 50, 'there are tests');
foreach my $case (@$cases)
{
	is($case->{status}, 'passed', $case->{name}) or diag $case->{message}, "\n", $case->{trace};
}

$node->stop;
done_testing();
