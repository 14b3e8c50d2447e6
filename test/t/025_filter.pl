# The filter of a sealed generation through crashes in every step of its
# building, in the middle of that through a promotion, pg_upgrade, REINDEX and a
# dump, through a broken page and a return to an older state: a message that is
# known stays known, and the filter is finished in the end.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	init => { allows_streaming => 1 },
	conf => [ 'autovacuum = off', 'hot_standby_feedback = on' ]);

# Enough rows for several steps.
my $records = 300_000;

# The filter's state; the database is postgres if it is not said, here and below.
sub state_of
{
	my ($server, $database) = @_;

	return $server->safe_psql($database // 'postgres',
		'SELECT state FROM idem_filter_rows() WHERE generation = 1');
}

# known SERVER, WHAT, DATABASE: every record is, by whoever may be asked there.
sub known
{
	my ($server, $what, $database) = @_;

	$database //= 'postgres';
	is($server->safe_psql($database, 'SELECT count(*) FROM idem_check()'), 0, "$what: none is denied");
	is( $server->safe_psql($database, "SELECT count(*) FROM generate_series(1, $records, 299) i WHERE NOT idem_seen('m-' || i, 'mail')"),
		0, "$what: all are known");
	return;
}

sub step
{
	my ($server, $database) = @_;

	return $server->safe_psql($database // 'postgres', 'SELECT idem_maintain()');
}

# finish SERVER, WHAT, DATABASE: builds what is left to build.
sub finish
{
	my ($server, $what, $database) = @_;
	my $steps = 0;

	$steps++ while step($server, $database) =~ /filtered|waiting/ && $steps < 1000;
	is(state_of($server, $database), 'ready', "$what: it is finished");
	known($server, "$what, and finished", $database);
	return;
}

# A generation of records, current.
sub fill
{
	$node->safe_psql('postgres', qq{
		DROP EXTENSION IF EXISTS idem_inbox;
		CREATE EXTENSION idem_inbox;
		SELECT idem_register('mail');
		INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
		SELECT now(), now(), 1, 'm-' || i FROM generate_series(1, $records) i;
		SELECT idem_maintain()});
	return;
}

# It is sealed, and nothing of its filter built.
sub seal
{
	$node->safe_psql('postgres', q{
		UPDATE idem_ring SET current_age = '1 year';
		SELECT idem_maintain();
		SELECT idem_maintain()});
	is(state_of($node), 'off', 'nothing is built yet');
	return;
}

# A sealed generation whose filter has collected a part.
sub half_build
{
	fill();
	seal();
	is(step($node), 'filtered', 'it collects');
	is(step($node), 'filtered', 'and has gone through a part');
	is(state_of($node), 'collecting', 'it is not ready');
	return;
}

fill();
seal();
my $holder = $node->background_psql('postgres');
$holder->query_safe('BEGIN; LOCK idem_generation_1');
is($node->safe_psql('postgres', q{SET lock_timeout = '1s'; SELECT idem_maintain()}),
	'nothing', 'maintenance skips the filter of a locked generation');
$holder->query_safe('ROLLBACK');
$holder->quit;

# What is lost with a crash is only what was not committed; the pages may be.
my @states;
while (1)
{
	my $before = state_of($node);
	my $session = $node->background_psql('postgres');

	is($session->query_safe('BEGIN; SELECT idem_maintain()'), 'filtered', "a step from $before");
	$node->stop('immediate');
	$node->start;
	known($node, "a step from $before was cut off, " . state_of($node));
	push @states, state_of($node);
	last if step($node) ne 'filtered';
	$node->stop('immediate');
	$node->start;
	known($node, 'after a crash it is ' . state_of($node));
	push @states, state_of($node);
	last if $states[-1] eq 'ready';
}
is($states[-1], 'ready', "it is built: @states");
cmp_ok(scalar(grep { $_ eq 'collecting' } @states), '>=', 2, 'in several steps');
$node->safe_psql('postgres', "SELECT idem_claim('m-new', 'mail')");
is( $node->safe_psql('postgres', "SELECT idem_filter_denies(1, 'mail', 'n-1') OR idem_filter_denies(1, 'mail', 'n-2')"),
	't', 'and denies what is not there');

# Promoted in the middle
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
half_build();
$node->wait_for_catchup($standby);
known($standby, 'on a standby');
$node->stop('immediate');
$standby->promote;
known($standby, 'promoted');
finish($standby, 'promoted');

# A broken page is no answer, but a warning.
my ($file) = $standby->safe_psql('postgres', q{SELECT pg_relation_filepath('idem_generation_1_filter')});
my $path = $standby->data_dir . "/$file";
$standby->stop;
open my $handle, '+<', $path or die "$path: $!";
binmode $handle;
seek $handle, 8192, 0 or die;
print $handle "\0" x 8192 or die;
close $handle or die;
$standby->start;
my ($out, $err);
$standby->psql('postgres', "SELECT count(*) FROM generate_series(1, $records, 299) i WHERE idem_claim('m-' || i, 'mail') = 'duplicate'",
	stdout => \$out, stderr => \$err, on_error_die => 1);
is($out, $standby->safe_psql('postgres', "SELECT count(*) FROM generate_series(1, $records, 299)"), 'a broken page: all are known');
like($err, qr/WARNING: +index "idem_generation_1_filter" has a broken page/, 'and a warning says so');
is(() = $err =~ /WARNING/g, 1, 'once');
$standby->safe_psql('postgres', 'REINDEX INDEX idem_generation_1_filter');
is(state_of($standby), 'off', 'made anew, it is off');
finish($standby, 'built again');
$standby->stop;

# Made anew in the middle
$node->start;
foreach my $reindex ('REINDEX INDEX', 'REINDEX INDEX CONCURRENTLY')
{
	half_build();
	$node->safe_psql('postgres', "$reindex idem_generation_1_filter");
	is(state_of($node), 'off', "$reindex: off again");
	known($node, $reindex);
	finish($node, $reindex);
}

# Dumped in the middle: the copy's filter is new, and nothing says that it collects.
half_build();
my $dump = $node->basedir . '/dump.sql';
$node->command_ok([ 'pg_dump', '-d', 'postgres', '-f', $dump ], 'dumped');
$node->safe_psql('template1', 'CREATE DATABASE copy');
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-d', 'copy', '-f', $dump ], 'restored');
is( $node->safe_psql('copy', q{SELECT filter_collects, state FROM idem_ring, idem_filter_rows() WHERE generation = 1}),
	'f|off', 'a copy starts anew');
known($node, 'a copy', 'copy');
finish($node, 'a copy', 'copy');
$node->safe_psql('postgres', 'DROP DATABASE copy');

# An older state comes back, in which the generation of a filter that is ready
# was current.  Who writes the rows tells the filter.
fill();
$node->command_ok([ 'pg_dump', '-d', 'postgres', '--data-only', '-f', $dump ], 'an older state');
seal();
finish($node, 'later');
$node->safe_psql('postgres', q{
	DELETE FROM idem_generation_1;
	DELETE FROM idem_consumer;
	DELETE FROM idem_ring});
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-d', 'postgres', '-f', $dump ], 'is restored');
is( $node->safe_psql('postgres', q{SELECT current, previous_sealed, state FROM idem_ring, idem_filter_rows() WHERE generation = 1}),
	'1|f|ready', 'the filter of the current generation is ready');
known($node, 'in an older state');
is($node->safe_psql('postgres', q{SELECT idem_claim('m-late', 'mail')}), 'claimed', 'a new message');
is($node->safe_psql('postgres', q{SELECT idem_seen('m-late', 'mail')}), 't', 'is known');

# Another cluster takes over in the middle.
SKIP:
{
	my ($libdir) = run_command([ 'pg_config', '--pkglibdir' ]);
	my $version = $node->pg_version;

	skip "pg_upgrade of PostgreSQL 18 looks for libraries nowhere but in $libdir", 1
	  if $version >= 18 && $version < 19 && !-e "$libdir/idem_inbox.so";

	half_build();
	$node->stop;
	my $upgraded = IdemTest::new_node('upgraded', start => 0, conf => ['autovacuum = off']);
	my $bindir = $node->config_data('--bindir');
	chdir($PostgreSQL::Test::Utils::tmp_check) or die "tmp_check: $!";
	$upgraded->command_ok(
		[
			'pg_upgrade', '-b', $bindir, '-B', $bindir,
			'-d', $node->data_dir, '-D', $upgraded->data_dir,
			'-s', $node->host, '-p', $node->port, '-P', $upgraded->port
		],
		'pg_upgrade');
	$upgraded->start;
	is(state_of($upgraded), 'collecting', 'upgraded: it is what it was');
	known($upgraded, 'upgraded');
	finish($upgraded, 'upgraded');
	$upgraded->stop;
}
done_testing();
