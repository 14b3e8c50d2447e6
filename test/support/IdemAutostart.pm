# What the tests of the worker without preloading share.

package IdemAutostart;

use strict;
use warnings;

use Exporter 'import';
use IdemTest;
use Test::More;

our @EXPORT = qw(stock_server installation install_inbox delivery deliver records expires
  launchers launcher_pid has_no_launcher terminate_launcher take_slot free_slots);

# stock_server NAME, OPTION => VALUE, ...: a server that does not preload the library,
# with the role app.  The options are those of IdemTest::new_node.
sub stock_server
{
	my ($name, %option) = @_;
	my $node = IdemTest::new_node($name, %option, extension => 0, conf => [
		"idem_inbox.naptime = '1s'", "search_path = 'inbox, public'", @{ $option{conf} // [] } ]);

	$node->safe_psql('postgres', 'CREATE ROLE app LOGIN') if $option{start} // 1;
	return $node;
}

# The SQL that installs an inbox for the database's owner, with a retention of one second.
sub installation
{
	return q{
		CREATE SCHEMA inbox;
		CREATE EXTENSION idem_inbox SCHEMA inbox;
		SELECT inbox.idem_setup('{inventory}'), idem_inbox_private._idem_store_retention('1 s');};
}

# install_inbox NODE, DATABASE: in a new database.
sub install_inbox
{
	my ($node, $database) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER app");
	$node->safe_psql($database, 'SET client_min_messages = warning;' . installation());
	return;
}

# The SQL that processes a new message.  It prints "claimed" and "t".
sub delivery
{
	return q{BEGIN; SELECT idem_claim(gen_random_uuid(), 'inventory'); SELECT idem_complete(); COMMIT;};
}

# deliver NODE, DATABASE: in a new session of the application.
sub deliver
{
	my ($node, $database) = @_;
	my $answers = join '|', $node->psql($database, delivery(), extra_params => [ '-U', 'app' ]);

	die "a delivery in $database has answered $answers" if $answers ne "0|claimed\nt|";
	return;
}

sub records
{
	my ($node, $database) = @_;

	return $node->safe_psql($database, 'SELECT count(*) FROM idem_inbox');
}

# expires NODE, DATABASE, WHEN: checks that the records go, while nobody writes.
sub expires
{
	my ($node, $database, $when) = @_;

	ok($node->poll_query_until($database, 'SELECT count(*) = 0 FROM idem_inbox'), "$database: records expire $when");
	return;
}

sub launchers
{
	return q{FROM pg_stat_activity WHERE backend_type = 'idem_inbox launcher'};
}

# launcher_pid NODE: waits until there is exactly one.
sub launcher_pid
{
	my ($node) = @_;

	IdemTest::poll($node, 'SELECT count(*) = 1 ' . launchers());
	return $node->safe_psql('postgres', 'SELECT pid ' . launchers());
}

# has_no_launcher NODE, WHEN: waits for that.
sub has_no_launcher
{
	my ($node, $when) = @_;

	ok( $node->poll_query_until('postgres', q{
			SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type ^@ 'idem_inbox')
			   AND NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'userlock')}),
		"there is no launcher $when");
	return;
}

sub terminate_launcher
{
	my ($node) = @_;

	$node->safe_psql('postgres', 'SELECT pg_terminate_backend(' . launcher_pid($node) . ', 180000)');
	IdemTest::poll($node, q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type ^@ 'idem_inbox'});
	return;
}

# take_slot NODE: returns a session whose parallel query occupies a slot of max_worker_processes.
sub take_slot
{
	my ($node) = @_;
	my $session = $node->background_psql('postgres', on_error_stop => 0);
	my $parallel = $node->pg_version < 16 ? 'force_parallel_mode' : 'debug_parallel_query';
	my $workers = q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'parallel worker'};
	my $before = $node->safe_psql('postgres', $workers);

	$session->query_until(qr/started/, "SET $parallel = on;\n\\echo started\nSELECT pg_sleep(600);\n");
	IdemTest::poll($node, "SELECT ($workers) > $before");
	return $session;
}

# free_slots NODE, SESSION...
sub free_slots
{
	my ($node, @sessions) = @_;

	$node->safe_psql('postgres', q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query ^@ 'SELECT pg_sleep(600)' AND leader_pid IS NULL});
	$_->quit foreach @sessions;
	IdemTest::poll($node, q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'parallel worker'});
	return;
}

1;
