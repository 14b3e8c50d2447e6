# The bookstore story of "make demo" ends as the README says it does.
#
# Subject: tools
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my @expected = split /\n/, <<'END';
[naive]              delivered twice -> Dune reserved: 4
[check-then-process] crash after stock commit, redelivered -> Dune reserved: 4
[inbox]              idem_claim() -> claimed; the work; idem_complete() -> true; COMMIT -> Dune reserved: 2
[inbox]              delivered twice -> claimed, duplicate; Dune reserved: 2
[inbox]              crash before commit -> reserved 0; redelivered -> Dune reserved: 2
[inbox]              two copies at once -> claimed, duplicate; Dune reserved: 2; second waited for the first: yes
[pub/sub]            one message, two consumers -> claimed, claimed
[publish]            crash after commit, redelivered -> duplicate; Dune reserved: 2; events published: 0
[idem_send]          crash after commit, redelivered -> duplicate; Dune reserved: 2; events published: 1
[idem_send]          crash after publishing, redelivered -> events published: 2; the next service's inbox: claimed, duplicate
[claim last]         two copies at once -> Dune reserved: 2; second copy waited on: the stock row
[email]              crash after send, redelivered -> emails sent: 1; second delivery: needs_reconciliation
[email]              takeover -> attempt 2; provider asked by idempotency key: executed -> complete; redelivered -> duplicate; emails sent: 1
[payment]            crash before the charge, redelivered -> charges: 0; second delivery: needs_reconciliation
[payment]            takeover -> attempt 2; provider asked by idempotency key: not found -> abandon; redelivered -> claimed; charges: 1
[mismatch]           same id, other content -> mismatch
[natural key]        unique (order_id, book_id), two message ids -> reserved: 2; with the inbox alone -> reserved: 4
[outage]             1000 orders, 5 bad, the warehouse away for 300 -> shipped: 696, twice: 0; listed: 304 retrying
[outage]             retried on the schedule, killed twice -> shipped: 995, twice: 0; listed: 5 parked
[outage]             handler fixed, idem_replay() -> 5; shipped: 1000, twice: 0; listed: none
[retention]          retention over -> record of the reservation: expired; of the unfinished email: kept
[retention]          redelivered too late -> claimed, Dune reserved: 4; email: needs_reconciliation, emails sent: 1
END

# with the lease of any other server
my $node = IdemTest::new_node(
	'bookstore',
	extension => 0,
	conf => ["idem_inbox.lease = '5min'"]);

local $ENV{PGHOST} = $node->host;
local $ENV{PGPORT} = $node->port;
my ($stdout, $stderr);
my $succeeded = IPC::Run::run(
	[ 'bash', "$FindBin::RealBin/../../../tools/demo/story" ],
	'>' => \$stdout,
	'2>' => \$stderr,
	IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default));
ok($succeeded, 'the story comes to its end');
is($stderr, '', 'nothing is complained about');

my @got = split /\n/, $stdout;
is($got[$_], $expected[$_], "line " . ($_ + 1)) foreach 0 .. $#expected;
is(scalar(@got), scalar(@expected), 'no line more');

IPC::Run::run([ 'bash', "$FindBin::RealBin/../../../tools/demo/wrap" ], '<' => \$stdout, '>' => \my $wrapped);
unlike($wrapped, qr/.{101}/, 'it fits 100 columns');
is($wrapped =~ s/\n +/ /gr, $stdout, 'wrapping loses nothing');

is( $node->safe_psql(
		'postgres', "SELECT count(*) FROM pg_database WHERE datname = 'bookstore'"
	),
	'0',
	'no database is left behind');

$node->stop;
done_testing();
