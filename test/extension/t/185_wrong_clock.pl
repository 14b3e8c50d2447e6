# What the manual promises for a system clock that is wrong for a while.  The
# retention is 14 days, and a step counts at most ten naptimes, which are 30 hours.
#
# Subject: maintenance
# Depth: full
# Tags: host no-sanitizer coverage
# Packages: faketime

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my ($library) = glob '/usr/lib/*/faketime/libfaketime.so.1';
plan skip_all => 'libfaketime is not installed' unless $library;
plan skip_all => 'another library is preloaded' if $ENV{LD_PRELOAD};

my $node = IdemTest::new_node('main', start => 0, conf => [ "idem_inbox.naptime = '3h'", 'autovacuum = off' ]);
my $clock_file = $node->basedir . '/clock';
my $database;

# Sets the server's clock to so many days from now.
sub set_clock
{
	my ($days) = @_;

	append_to_file("$clock_file.new", sprintf "%+fd\n", $days);
	rename "$clock_file.new", $clock_file or die "rename: $!\n";
	return;
}

# pg_ctl waits for ever if its own clock is false, so only the server gets the library.
sub start_server
{
	my ($bindir) = map { m|(.*)/| } grep { -x } map { "$_/postgres" } split /:/, $ENV{PATH};
	my $program = $node->basedir . '/postgres';

	unlink $program;
	append_to_file($program, <<"SH");
#!/bin/sh
LD_PRELOAD=$library FAKETIME_TIMESTAMP_FILE=$clock_file FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 exec $bindir/postgres "\$@"
SH
	chmod 0755, $program;

	# It also takes a server that seems to have started in the past for another one.
	system_or_bail('pg_ctl', '-D', $node->data_dir, '-l', $node->logfile, '-p', $program, '--no-wait', 'start');
	IdemTest::poll($node, 'SELECT true');
	$node->_update_pid(1);    ## no critic (ProtectPrivateSubs)
	return;
}

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($database, $query);
}

# Takes steps on each of these days.
sub maintain_on
{
	my (@days) = @_;

	foreach my $day (@days)
	{
		set_clock($day);
		sql('SELECT idem_maintain();' x 3);
	}
	return;
}

# Delivers messages on a day, and returns how many are claimed.
sub deliver
{
	my ($day, $consumer, $count) = @_;

	set_clock($day);
	return sql("SELECT count(*) FILTER (WHERE idem_claim(n, '$consumer') = 'claimed') FROM generate_series(1, $count) n");
}

sub records
{
	my ($consumer) = @_;

	return sql("SELECT count(*) FROM idem_inbox WHERE consumer = '$consumer'");
}

# On a day, a retry succeeds, or an operator dismisses a letter and a mismatch.
sub settle
{
	my ($day, $how) = @_;
	my %sql = (
		retry => q{SELECT idem_claim_retry('retried', 'c')},
		dismissal => q{SELECT idem_settle(message_id, 'c', entry, 'dismiss') FROM idem_attention WHERE message_id IN ('dead', 'changed')});

	set_clock($day);
	sql($sql{$how});
	return;
}

sub store_messages
{
	sql(q{
		SELECT idem_fail('retried', 'c', 'timeout', 'body'), idem_dead('dead', 'c', 'bug', '{}');
		SELECT idem_claim('changed', 'c', '\x01');
		SELECT idem_claim('changed', 'c', '\x02')});
	return;
}

# The numbers of settled letters, settled mismatches and decisions.
sub settled
{
	return sql(q{
		SELECT (SELECT count(settled_at) FROM idem_letter),
			   (SELECT count(dismissed_at) FROM idem_quarantine WHERE fingerprint <> ''), (SELECT count(*) FROM idem_resolution)});
}

# An inbox that has been in use for 40 days on day 0.
sub new_inbox
{
	($database) = @_;
	$node->safe_psql('postgres', "CREATE DATABASE $database");
	sql(q{CREATE EXTENSION idem_inbox; SELECT idem_begin('unfinished', 'keeper')});
	maintain_on(-1);
	sql(q{SELECT idem_age('40 days')});
	maintain_on(0);
	return;
}

set_clock(0);
start_server();

# The clock is right again before the next step.  The claims are a day after the last.
new_inbox('behind');
is(deliver(-364, 'few', 10), 10, 'claims under a clock that is a year behind');
sql(q{SELECT idem_begin(1, 'two-phase'); SELECT idem_complete(1, 'two-phase'); SELECT idem_import(1, 'imported', '2020-01-01')});
maintain_on(1 .. 14, 14.9);
is(records($_), $_ eq 'few' ? 10 : 1, "$_: kept for the whole retention") foreach qw(few two-phase imported);
maintain_on(16, 17);
is(records($_), 0, "$_: and then expired") foreach qw(few two-phase imported);

new_inbox('boot');
$node->stop;
set_clock(-365);
start_server();
is(deliver(-365, 'many', 6000), 6000, 'claims after a boot with a wrong clock');
maintain_on(0.1, 1);
is(deliver(1, 'many', 6000), 0, 'are duplicates once it is corrected');

# Steps run under the wrong clock too, so its correction is a forward jump.
new_inbox('maintained');
deliver(0, 'before', 10);
maintain_on(-365);
deliver(-365, 'during', 10);
maintain_on(-365, 0 .. 12);
is(records('before') + records('during'), 20, 'a forward jump costs a record at most ten naptimes');
maintain_on(13 .. 16);
is(records('before') + records('during'), 0, 'and they expire');

new_inbox('ahead');
deliver(3650, 'during', 10);
maintain_on(3650);
deliver(0, 'after', 10);
maintain_on(0 .. 13);
is(records('during') + records('after'), 20, 'records from a clock in the future are kept');
maintain_on(14 .. 17);
is(records('during') + records('after'), 0, 'but not until that date');

new_inbox('renewed');
sql(q{SELECT idem_register('ahead', renew => true), idem_register('behind', renew => true)});
deliver(0, 'behind', 10);
deliver(365, 'ahead', 10);
my $again = 0;
foreach my $day (0 .. 19)
{
	maintain_on($day);
	$again += deliver($day, 'ahead', 10);
	$again += deliver($day - 365, 'behind', 10) if $day == 10;
}
is($again, 0, 'a record from a clock in the future is renewed');
is(deliver(19, 'behind', 10), 0, 'and so is one whose copy comes under a clock in the past');

# What is settled stays for two retentions.
foreach ([ retry => '1|0|0' ], [ dismissal => '1|1|2' ])
{
	my ($how, $rows) = @$_;

	new_inbox($how);
	store_messages();
	settle(-364, $how);
	maintain_on(1 .. 28);
	is(settled(), $rows, "$how under a clock that is a year behind: kept for two retentions");
	maintain_on(29 .. 32);
	is(settled(), '0|0|0', 'and then deleted');
}

new_inbox('jump');
store_messages();
settle(0, $_) foreach qw(retry dismissal);
maintain_on(365, 0 .. 25);
is(settled(), '2|1|2', 'a clock that is a year ahead deletes nothing that is settled');

# A portable sweep deletes only what had expired when the previous one began.
$database = 'portable';
$node->safe_psql('postgres', 'CREATE DATABASE portable');
set_clock(0);
IdemPortable::install($node, $database);
deliver(0, 'now', 10);
store_messages();
settle(0, $_) foreach qw(retry dismissal);
deliver(365, 'future', 10);
maintain_on(0, 365, 366, 1);
is(records('now') . ' ' . settled(), '10 2|1|2', 'portable: a clock that is a year ahead for a day deletes nothing');
maintain_on(13, 14.5);
is(records('now'), 10, 'portable: a record outlives its retention');
maintain_on(16);
is(records('now') . ' ' . settled(), '0 2|1|2', 'by one sweep');
maintain_on(29, 31);
is(settled(), '0|0|0', 'portable: so does what is settled');
maintain_on(60, 62);
is(records('future'), 10, 'portable: a record from the future stays until then');

$node->stop;
done_testing();
