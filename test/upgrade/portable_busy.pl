# Updates the portable edition of the release in $RELEASE_DIR while it is in
# use.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support";
use IdemPortable;
use IdemTest;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'max_connections = 40', 'log_statement = none' ]);
my $released = slurp_file("$ENV{RELEASE_DIR}/src/portable/idem_inbox.sql");
my $update = IdemPortable::script();

# A new database with the release, in which the message "old" has been processed.
sub use_database
{
	my ($database) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, $released . q{
		SELECT idem_register('c');
		SELECT idem_claim('old', 'c', 'content'), idem_finish('1');
		SELECT idem_begin('running', 'c'), idem_claim_position('known', 1, 'c', after => -1), idem_finish()});
	return $database;
}

# Starts SQL in a session of its own, and returns once that waits for a lock.
sub start_waiting
{
	my ($database, $sql) = @_;
	my $session = $node->background_psql($database, on_error_stop => 0);
	my $pid = $session->query('SELECT pg_backend_pid()');
	my $file = $node->basedir . "/$pid.sql";

	append_to_file($file, "$sql;\n");
	$session->query_until(qr/started/, "\\echo started\n\\i $file\n");
	IdemTest::poll($node, "SELECT cardinality(pg_blocking_pids($pid)) > 0");
	return $session;
}

# Runs the SQL and ends the session.  Returns the rows and errors not yet read.
sub finish
{
	my ($session, $sql) = @_;
	my $output = $session->query($sql // '');

	$output .= $session->{stderr};
	$session->quit;
	return join ' ', split ' ', $output;
}

# Each transaction starts before the update, and goes on once that waits for it.
my @open = (
	[ 'a claim', q{SELECT idem_claim('m', 'c')}, q{SELECT idem_complete(result => '2'), idem_result('m', 'c')}, 't|2' ],
	[ 'a batch', q{SELECT idem_claim_many(ARRAY['m', 'n'], 'c')}, q{SELECT idem_finish('2'), idem_result('n', 'c')}, '2|2' ],
	[ 'an attempt', q{SELECT idem_begin('m', 'c')}, q{SELECT idem_complete('m', 'c', '2', 1), idem_result('m', 'c')}, 't|2' ],
	[ 'a position', q{SELECT idem_claim_position('known', 2, 'c')}, q{SELECT idem_claim('m', 'c'), idem_finish()}, 'claimed|2' ],
	[ 'a reader', q{TABLE idem_streams}, q{SELECT idem_dead('m', 'c', 'why'); SELECT error FROM idem_attention}, 't why' ],
	[ 'a send', q{SELECT idem_claim('m', 'c'), idem_send('q', 'a')}, q{SELECT idem_send('q', 'b') IS NULL, idem_finish()}, 'f|1' ],
	[ 'a sweeper', q{SELECT idem_sent(ARRAY[gen_random_uuid()])}, q{SELECT idem_claim('m', 'c'), idem_finish()}, 'claimed|1' ],
	[ 'a setting', q{SELECT retention FROM idem_setting}, q{SELECT idem_begin('m', 'c')}, '(claimed,1)' ]);
use_database('released');
foreach my $case (@open)
{
	my ($name, $first, $then, $expected) = @$case;
	my $database = $name =~ s/ /_/r;

	$node->safe_psql('postgres', "CREATE DATABASE $database TEMPLATE released");
	my $session = $node->background_psql($database, on_error_stop => 0);
	$session->query_safe("BEGIN; $first");
	my $updater = start_waiting($database, $update);
	is(finish($session, "$then; COMMIT"), $expected, "$name in flight is not disturbed");
	is(finish($updater), '', "and the update follows $name");
}

# Each call starts in its old body, waits for the update, and goes on after it.
my @waiting = (
	[ q{SELECT idem_claim('a "b", c', 'c'); SELECT idem_complete(result => '2'), idem_result('a "b", c', 'c')}, 'claimed t|2' ],
	[ q{SELECT idem_claim('d', 'c'); SELECT idem_claim('e', 'c'); SELECT idem_finish('3'), idem_result('d', 'c'), idem_result('e', 'c')},
		'claimed claimed 2|3|3' ],
	[ q{SELECT idem_claim('f', 'c'); SELECT idem_send('q', 'body') IS NULL, idem_complete()}, 'claimed f|t' ],
	[ q{SELECT idem_claim('old', 'c'), idem_result('old', 'c')}, 'duplicate|1' ],
	[ q{SELECT idem_claim('old', 'c', 'other')}, 'mismatch' ],
	[ q{SELECT idem_claim_strict(7, 'c', max_wait => '1h'); SELECT idem_finish('4'), idem_result(7, 'c')}, 'claimed 1|4' ],
	[ q{SELECT idem_claim_many(ARRAY['g', 'h', 'old'], 'c'); SELECT idem_finish('5'), idem_result('h', 'c')},
		'(g,claimed) (h,claimed) (old,duplicate) 2|5' ],
	[ q{SELECT idem_begin('i', 'c')}, '(claimed,1)' ],
	[ q{SELECT idem_complete('running', 'c', '6', 1), idem_result('running', 'c')}, 't|6' ],
	[ q{SELECT idem_claim_positions('known', '{2,3}', 'c', 1); SELECT idem_send('q', '', NULL, 'known@3', 'c') IS NULL, idem_finish()},
		'(2,claimed) (3,claimed) f|2' ],
	[ q{SELECT idem_claim_position('gap', 5, 'c', after => 4)}, 'out_of_order' ],
	[ q{SELECT idem_dead_position('other gap', 5, 'c', 'why', after => 4)}, 'out_of_order' ],
	[ q{SELECT state FROM idem_status('old', 'c')}, 'completed' ],
	[ q{SELECT count(*) FROM idem_unsent_take('c')}, '0' ],
	[ q{SELECT count(*) FROM idem_unsent_ready('old', 'c')}, '0' ],
	[ q{SELECT idem_sent(ARRAY[gen_random_uuid()])}, '0' ],
	[ q{SELECT idem_dead('j', 'c', 'why', '7'); SELECT idem_replay('c', ARRAY['j']), idem_claim_retry('j', 'c'), idem_complete()},
		't 1|claimed|t' ],
	[ q{SELECT idem_settle('k', 'c', 'letter', 'forget')}, 'f' ],
	# These read idem_setting first, which can gain a column.
	[ q{SELECT idem_get_retention('c')}, '14 days' ],
	[ q{SELECT FROM idem_set_retention('14 days')}, '' ]);
my $database = use_database('waiting');
my $updater = $node->background_psql($database);
my $file = $node->basedir . '/update.sql';
append_to_file($file, $update);
$updater->query_safe("BEGIN;\n\\i $file\nSELECT");
my @sessions = map { start_waiting($database, "BEGIN; $_->[0]; COMMIT") } @waiting;
finish($updater, 'COMMIT');
is(finish(shift @sessions), $_->[1], "after waiting: $_->[0]") foreach @waiting;

# Under load, with transactions that lock the tables in different orders.
my @scripts = (
	q{SELECT idem_claim(:id, 'c'); SELECT idem_complete(result => '1')},
	q{SELECT idem_claim(:id, 'c', max_wait => '1h'); SELECT idem_finish('1')},
	q{SELECT idem_claim_position('s' || :client_id, :id, 'c', after => -1); SELECT idem_finish()},
	q{SELECT idem_begin(:id, 'c'); SELECT idem_complete(:id, 'c', '1', 1)},
	q{SELECT idem_result('old', 'c')},
	q{SELECT idem_claim(:id, 'c'); SELECT idem_send('q', 'body'); SELECT idem_finish('1')},
	q{SELECT idem_sent(ARRAY(SELECT id FROM idem_unsent_take('c', 10, '0')))});
$database = use_database('loaded');
$node->safe_psql($database, 'CREATE SEQUENCE ids');
my @files = map { $node->basedir . "/load$_.sql" } 0 .. $#scripts;
append_to_file($files[$_], "SELECT nextval('ids') AS id \\gset\nBEGIN;\n$scripts[$_];\nCOMMIT;\n" =~ s/; /;\n/gr) foreach 0 .. $#scripts;
my $load = IPC::Run::start([ qw(pgbench -n -c 6 -T 600 --random-seed=1), (map { "-f$_" } @files), $node->connstr($database) ],
	'>&', \my $report);

sub await_load
{
	my $id = $node->safe_psql($database, q{SELECT nextval('ids')});

	return $node->poll_query_until($database, "SELECT last_value > $id + 300 FROM ids");
}

await_load();
is(($node->psql($database, $update))[2], '', 'the update gets its turn under load');
is(($node->psql($database, q{SELECT idem_set_min_retention('30 days')}))[2], '', 'so does a minimum retention');
ok(await_load(), 'and the load goes on');
$load->kill_kill;
unlike($report, qr/error/i, 'without errors');
is($node->safe_psql($database, q{SELECT count(*) FROM idem_inbox WHERE message_id ~ '^\d' AND result IS NULL}),
	0, 'or lost results');
unlike(slurp_file($node->logfile), qr/deadlock detected/, 'nothing deadlocks');

$node->stop;
done_testing();
