# The manual's steps whose time grows with the inbox end although the database has the checklist's
# timeouts, which are 100 ms here.  Each step is held up for longer, in a statement and after it.
#
# Subject: move
# Depth: full

use strict;
use warnings;

use File::Copy qw(copy);
use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemMigration qw(start_server create_database step);
use IdemPortable;
use IdemStarter qw($page $moving_page starter_script);
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my ($backup, $exit, $moving, $troubleshooting) = map { "docs/operations/$_.md" } qw(backup exit moving troubleshooting);
my @timeouts = example('docs/start/production.md', 'timeouts') =~ /SET (\w+)/g;
my $node = start_server(init => { allows_streaming => 'logical' }, conf => [ 'autovacuum = off', 'log_statement = none' ]);
my $directory = PostgreSQL::Test::Utils::tempdir;
my $redelivery = q{SELECT inbox.idem_claim(md5('1')::uuid, 'billing')};
my $key = '91b0c6de-3a52-07f4-c81d-5e6a2f90b7c3';
my $database;

# The test's own sessions are exempt.
sub sql
{
	my ($sql) = @_;

	return $node->safe_psql($database, "SET client_min_messages = error; $sql");
}

sub set_timeouts
{
	my ($server, $name) = @_;

	$server->safe_psql('postgres', join ';', map { ("ALTER ROLE CURRENT_USER SET $_ = 0", "ALTER DATABASE $name SET $_ = '100ms'") } @timeouts);
	return;
}

# Runs a shell command.  It waits 150 ms for a lock, and its client then stops for as long.
# Returns whether it got that far, whether it succeeded, and its output.
sub run_held_up
{
	my ($role, $command, $lock) = @_;
	my $sessions = "FROM pg_stat_activity WHERE usename = '$role' AND datname = '$database'";
	my $overdue = q{state_change < clock_timestamp() - interval '150 ms'};
	my $holder = $node->background_psql($database);
	my ($output, $has_waited) = ('', 0);

	$holder->query_safe("BEGIN; $lock");
	local @ENV{qw(PGHOST PGPORT PGUSER PGDATABASE)} = ($node->host, $node->port, $role, $database);
	my $run = IPC::Run::start([ 'sh', '-ec', 'cd "$0"; echo $$ >group;' . $command, $directory ],
		'>&' => \$output, init => sub { setpgrp }, IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default));
	while (!$has_waited && $run->pumpable)
	{
		$run->pump_nb;
		$has_waited = $holder->query_safe(qq{
			SELECT pg_sleep(0.02), pg_stat_clear_snapshot() \\gset
			SELECT count(*) $sessions AND wait_event_type = 'Lock' AND $overdue});
	}

	my @group = $has_waited ? -int slurp_file("$directory/group") : ();
	kill STOP => @group;
	$holder->quit;
	IdemTest::poll($node, "SELECT count(*) = 0 $sessions AND NOT (wait_event_type IS NOT DISTINCT FROM 'Client' AND $overdue)");
	kill CONT => @group;
	return ($has_waited, scalar $run->finish, $output);
}

# ends NAME, ROLE, COMMAND [, LOCK]: returns the output.
sub ends
{
	my ($name, $role, $command, $lock) = @_;
	my ($has_waited, $has_succeeded, $output);

	$command =~ s/-d \K(shop\w*|bookstore)/$database/g;
	# On a busy machine, even the statement that turns a timeout off can exceed 100 ms.
	foreach (1 .. 3)
	{
		($has_waited, $has_succeeded, $output) = run_held_up($role, $command, $lock // 'LOCK inbox.idem_consumer');
		last if $has_succeeded;
	}
	ok($has_waited && $has_succeeded, "$database: $name outlasts the timeouts") or diag($output);
	return $output;
}

# The command that runs a block of SQL.
sub in_psql
{
	my ($sql) = @_;

	return "psql -XqAt -v ON_ERROR_STOP=1 <<'END'\n$sql\nEND";
}

# The page's transaction around another statement.
sub in_long_transaction
{
	my ($statement) = @_;

	return in_psql(example($troubleshooting, 'long-transaction') =~ s/^CALL.*/$statement/mr);
}

sub create_inbox
{
	my ($name, @options) = @_;

	create_database($database = $name, @options);
	sql(q{
		INSERT INTO "InboxMessages" SELECT md5(i::text)::uuid, 'billing' FROM generate_series(1, 20) i;
		SELECT inbox.idem_register('catalog', owner => 'app'), inbox.idem_import('item', 'catalog'), inbox.idem_grant('app', 'application')});
	set_timeouts($node, $database);
	return;
}

sub test_imports
{
	my $import = example('docs/start/migration.md', 'import');

	is(ends('an import', 'app', in_long_transaction($import)), "20\n", 'and records each message');
	is(ends('the import in batches', 'app', in_psql(step('step 3, in batches'))), "21\n", 'and finds them recorded');
	is(ends("the pilot's comparison", 'app', in_psql(example('docs/start/migration.md', 'compare'))), "0\n", 'and misses none');

	sql('TRUNCATE "InboxMessages"');
	is(ends('copying back', 'administrator', in_psql(step('copying back') =~ s/inventory.reserve-stock/billing/r)), "20\n", 'and fills the table');
	ends('keeping only the ids', 'administrator', in_psql(example($exit, 'ids')));
	is(sql('SELECT count(*) FROM processed_message; DROP TABLE processed_message'), 21, 'and keeps them all');
	return;
}

sub test_administration
{
	ends('packing', 'app', in_long_transaction('SELECT inbox.idem_pack();'), 'LOCK inbox.idem_record') if $database eq 'extension';
	ends('erasing', 'app', in_psql(example($troubleshooting, 'long-transaction')));
	is(sql(q{SELECT inbox.idem_seen('item', 'catalog')}), 'f', 'and removes the record');
	ends('unregistering', 'app', in_psql(example($troubleshooting, 'long-session')));
	is(sql(q{SELECT count(*) FROM inbox.idem_consumer WHERE name = 'catalog'}), 0, 'and removes the consumer');
	return;
}

sub test_restore
{
	my ($installer) = @_;
	my $empty = example($backup, $database eq 'extension' ? 'truncate' : 'truncate-portable');
	my $compare = in_psql(example($backup, 'compare'));
	my $summary = ends('the comparison', 'app', $compare);

	ends('the dump', $installer, 'pg_dump -Fc --no-sync -f shop.dump');
	sql(q{SELECT inbox.idem_dead('poison', 'billing', 'bad', '1')});
	my ($file) = ends('saving', 'app', example($backup, 'save')) =~ / to (\S+) /;

	ends('emptying a copy', $installer, example($backup, 'staging') =~ s/.*^(?=psql)//msr, 'LOCK inbox.idem_record');
	is(sql('SELECT count(*) FROM inbox.idem_inbox'), 0, 'and leaves no record');
	sql($empty . 'TRUNCATE "InboxMessages"');
	ends('restoring the data', $installer, example($backup, 'data-only'));
	is(ends('the second comparison', 'app', $compare), $summary, 'and matches');

	sql($empty) if $database eq 'extension';
	ends('rewinding', $installer, example($backup, 'rewind'));
	is(ends('the third comparison', 'app', $compare), $summary, 'and matches');

	ends('the check', 'app', in_psql(example($backup, 'check')));
	ends('carrying over', 'app', example($backup, 'carry-over') =~ s/file=\K\S+/$file/r);
	is(sql('SELECT message_id FROM inbox.idem_dead_letters'), 'poison', 'and parks the message again');

	sql(qq{
		SELECT inbox.idem_begin('effect:$key', 'billing'),
			   inbox.idem_enqueue_text('billing', 'email', 'x', '{"\$idem_send": {"idempotency_key": "$key"}}');
		SELECT inbox.idem_age('1 hour')});
	ends('settling', 'app',
		example('docs/packages/side-effects.md', 'settle-many') =~ s/confirmations/billing -v apply=yes/r =~ s/2030/2020/gr);
	is(sql("SELECT state FROM inbox.idem_status('effect:$key', 'billing')"), 'completed', 'and marks the effect as done');
	return;
}

sub test_move
{
	my ($guide, $name) = @_;

	ends("the move $name", 'administrator', "cd portable; PGOPTIONS='-c search_path=inbox' " . example($guide, $name));
	is(sql($redelivery), 'duplicate', 'and keeps the records');
	return;
}

copy($_, $directory) or die "$_: $!" foreach glob IdemPortable::path('restore/*.sql');
symlink IdemPortable::path($_), "$directory/$_" or die "$_: $!" foreach qw(portable examples);
append_to_file("$directory/provider.log", "$key\n");

create_inbox('portable', portable => 1);
is((run_held_up('app', in_psql('TABLE inbox.idem_inbox'), 'LOCK inbox.idem_consumer'))[1], '', 'the timeout cancels an ordinary statement');
like((run_held_up('app', in_psql('BEGIN; SET LOCAL statement_timeout = 0; TABLE inbox.idem_inbox; COMMIT'), 'LOCK inbox.idem_consumer'))[2],
	qr/timeout|closed the connection/, 'and the other one ends a transaction that lifts only that');
test_imports();
test_administration();
test_restore('migrator');
ends('the update', 'migrator', example('docs/start/portable.md', 'install'),
	q{SELECT pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext('inbox'))});

test_move($moving, 'to-extension');

create_inbox('extension');
test_imports();
test_administration();
test_restore('administrator');
is(ends('the scheduled check', 'app', example('docs/operations/monitoring.md', 'check'), 'LOCK inbox.idem_history_block'), '', 'and finds nothing');
ends('accepting a load', 'administrator', in_long_transaction('SELECT inbox.idem_accept_load();'));

$node->safe_psql('postgres', "CREATE DATABASE $_ TEMPLATE extension") foreach qw(lost_library other_node);
set_timeouts($node, $_) foreach qw(lost_library other_node);
$node->safe_psql('other_node', 'SELECT inbox.idem_reset()');
my $carry = "PGOPTIONS='-c search_path=inbox' examples/citus/carry dbname=extension dbname=other_node";
ends('reading for a Citus node', 'administrator', $carry);
test_move($moving, 'to-portable');

$database = 'other_node';
ends('writing to a Citus node', 'administrator', $carry =~ s/=extension/=lost_library/r);
is(sql($redelivery), 'duplicate', 'and copies the records');

$database = 'lost_library';
sql(q{UPDATE pg_proc SET probin = 'lost/' || probin WHERE probin LIKE '%idem_inbox%'});
test_move($exit, 'without-library');

$node->safe_psql('postgres', "CREATE DATABASE $_ OWNER migrator") foreach qw(outdated starter);
set_timeouts($node, $_) foreach qw(outdated starter);
$database = 'outdated';
sql(q{CREATE EXTENSION idem_inbox VERSION '3.0'});
ends('the update', 'administrator', example('docs/operations/upgrading.md', 'update'), 'LOCK idem_consumer');
my $version = q{SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox'};
is(sql($version), $node->safe_psql('other_node', $version), 'and reaches this version');

$database = 'starter';
sql('SET ROLE migrator;' . starter_script() . example($page, 'consumers')
	  . q{BEGIN; SELECT inbox.idem_claim('old', 'billing'); SELECT inbox.idem_complete('old', 'billing'); COMMIT});
ends('moving up', 'migrator', example($moving_page, 'move-up') =~ s/\n.*//sr, 'LOCK inbox.consumer');
is(sql(q{SELECT inbox.idem_seen('old', 'billing')}), 't', 'and keeps the ids');

# A subscription's copy of a table, which a policy slows down.
$database = 'publisher';
$node->safe_psql('postgres', "CREATE DATABASE $database; CREATE ROLE replicator LOGIN REPLICATION");
my $subscriber = IdemTest::new_node('subscriber', extension => 0, conf => ["wal_retrieve_retry_interval = '100ms'"]);
$subscriber->safe_psql('postgres', 'CREATE TABLE work (id int PRIMARY KEY)');
sql(q{
	CREATE TABLE work (id int PRIMARY KEY); INSERT INTO work VALUES (1); GRANT SELECT ON work TO replicator;
	ALTER TABLE work ENABLE ROW LEVEL SECURITY; CREATE POLICY slow ON work USING (pg_sleep(0.2) IS NOT NULL);
	CREATE PUBLICATION move FOR ALL TABLES});
$subscriber->safe_psql('postgres',
	"CREATE SUBSCRIPTION move CONNECTION \$\$@{[ $node->connstr($database) ]} user=replicator\$\$ PUBLICATION move WITH (enabled = false)");
set_timeouts($node, $database);
set_timeouts($subscriber, 'postgres');
$subscriber->safe_psql('postgres', 'ALTER SUBSCRIPTION move ENABLE');
$subscriber->wait_for_log(qr/canceling statement due to statement timeout/);
is($subscriber->safe_psql('postgres', 'TABLE work'), '', "the publisher's timeout cancels a subscription's copy");
sql(example($moving, 'timeouts'));
ok($subscriber->poll_query_until('postgres', 'SELECT count(*) = 1 FROM work'), "until the page's statements exempt its role");

$_->stop foreach $subscriber, $node;
done_testing();
