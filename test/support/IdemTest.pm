# What the TAP tests share.
#
#	use FindBin;
#	use lib "$FindBin::RealBin/.";
#	use IdemTest;
#
#	my $node = IdemTest::new_node('main', preload => 1, conf => [ ... ]);
#
# The servers have the default settings, unless the test asks for these:
#
#	use IdemTest qw(bare_claims no_worker);
#
# The extension comes from the server's own directories, or from where the
# settings in the file $TEMP_CONFIG, which every node of
# PostgreSQL::Test::Cluster includes, say it is.

package IdemTest;

use strict;
use warnings;

use IdemCluster;
use IdemPortable;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# "make check-portable" runs some tests on portable/idem_inbox.sql instead.
my $portable = ($ENV{IDEM_EDITION} // '') eq 'portable';

my %opt_outs = (
	# The test makes many claims in autocommit mode.
	bare_claims => [ 'idem_inbox.require_finish = off', 'idem.require_finish = off' ],
	# The test takes each maintenance step itself, or needs a server on which nothing else happens.
	no_worker => ['idem_inbox.worker = off']);
my @opted_out;

sub import
{
	my (undef, @names) = @_;

	push @opted_out, map { @{ $opt_outs{$_} // die "IdemTest has no option $_" } } @names;
	# Said here, because the server's modules say it in the middle of a test.
	plan skip_all => 'initdb refuses to be run by root' if $> == 0;
	# of the other kinds of tests
	delete $ENV{PGOPTIONS};
	return;
}

# new_node NAME, OPTION => VALUE, ...: a running server with the extension in
# the database postgres.  Options:
#	init		arguments of PostgreSQL::Test::Cluster's init, as a hash
#	conf		lines for postgresql.conf, as an array
#	preload		true: the extension is in shared_preload_libraries
#	start		false: the server is not started, nor the extension created
#	extension	false: the extension is not created
sub new_node
{
	my ($name, %opt) = @_;
	my $node = IdemCluster->new($name);

	$node->init(%{ $opt{init} // {} });
	$node->append_conf('postgresql.conf',
		"shared_preload_libraries = 'idem_inbox'")
	  if $opt{preload};
	# The tests leave attempts half-done.
	$node->append_conf('postgresql.conf', $_) foreach 'idem_inbox.lease = 0', @opted_out;
	$node->append_conf('postgresql.conf', $_) foreach @{ $opt{conf} // [] };
	if ($opt{start} // 1)
	{
		$node->start;
		if ($opt{extension} // 1)
		{
			$portable
			  ? IdemPortable::install($node, 'postgres')
			  : $node->safe_psql('postgres', 'CREATE EXTENSION idem_inbox');
		}
	}
	return $node;
}

# options_for TEST: PGOPTIONS for either edition in a test such as pg_regress/claim or isolation/claim_wait.
sub options_for
{
	my ($test) = @_;

	return '' if slurp_file(__FILE__ =~ s/IdemTest\.pm$/bare_claims.list/r) !~ /^\Q$test\E$/m;
	return join ' ', map { '-c ' . s/ //gr } @{ $opt_outs{bare_claims} };
}

# binary_upgrade OLD, NEW: stops the old server, runs pg_upgrade, and starts the new one.
sub binary_upgrade
{
	my ($old, $new) = @_;
	my ($bindir) = run_command([ 'pg_config', '--bindir' ]);

	$old->stop;
	# pg_upgrade writes into its working directory.
	chdir $new->basedir or die "chdir: $!\n";
	command_ok(
		[ 'pg_upgrade', '--no-sync', '-b', $bindir, '-B', $bindir, '-d', $old->data_dir, '-D', $new->data_dir,
			'-s', $new->host, '-p', $old->port, '-P', $new->port ],
		'pg_upgrade');
	$new->start;
	return;
}

# poll NODE, QUERY: waits until the query answers "t", for the state that a
# test depends on; dies, with the query, if that never comes.
sub poll
{
	my ($node, $query) = @_;

	# While the server recovers, psql can exit before IPC::Run has written the query to it.
	my $has_come;
	until (defined($has_come = eval { $node->poll_query_until('postgres', $query) }))
	{
		die $@ unless $@ =~ /^ack .*: write\(/;
	}
	die "timed out waiting for: $query" unless $has_come;
	return;
}

# reload NODE: reloads the configuration, and waits until new sessions have it.
sub reload
{
	my ($node) = @_;
	my $loaded_at = $node->safe_psql('postgres', 'SELECT pg_conf_load_time()');

	$node->reload;
	poll($node, "SELECT pg_conf_load_time() > '$loaded_at'");
	return;
}

# create_maintenance_loop NODE: the procedures of maintain.sql.
sub create_maintenance_loop
{
	my ($node) = @_;

	$node->safe_psql('postgres', slurp_file(__FILE__ =~ s/IdemTest\.pm$/maintain.sql/r));
	return;
}

# await_no_standby NODE: from here on a synchronous commit waits for a standby
# that never comes.
sub await_no_standby
{
	my ($node) = @_;

	$node->append_conf('postgresql.conf', "synchronous_standby_names = 'absent'");
	$node->reload;
	poll($node, q{SELECT current_setting('synchronous_standby_names') = 'absent'});
	return;
}

# check_waits_for_standby NODE, LEVEL, QUERY, ANSWER: checks that the query waits
# for the standby though synchronous_commit is at that level, and answers when
# the wait is given up, as a person would.  Returns the session.
sub check_waits_for_standby
{
	my ($node, $level, $query, $answer) = @_;
	my $session = $node->background_psql('postgres');

	$session->query_safe("SET synchronous_commit = $level");
	$session->query_until(qr/started/, "\\echo started\n$query;\n");
	poll($node, q{
		SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')});
	$node->safe_psql('postgres', q{
		SELECT pg_cancel_backend(pid) FROM pg_stat_activity
		WHERE wait_event = 'SyncRep'});
	is($session->query(''), $answer, "$query with $level waits for the standby");
	like($session->{stderr}, qr/canceling wait for synchronous replication/,
		'with a warning when that is given up');
	$session->{stderr} = '';
	is($session->query_safe('SHOW synchronous_commit'),
		$level, 'the setting is as before');
	return $session;
}

# create_keep_turning NODE: the procedure keep_turning(pause), which packs,
# merges and expires until somebody ends it, with so many seconds between two
# steps.  A day passes on the inbox's clock with each; leases are not affected.
sub create_keep_turning
{
	my ($node) = @_;
	my $make_due = $portable
	  ? 'DELETE FROM idem_sweep'
	  : q{PERFORM idem_pack(); CALL test.advance_clock('24 h')};

	create_maintenance_loop($node) unless $portable;
	$node->safe_psql('postgres', sprintf(<<'SQL', $make_due));
CREATE PROCEDURE keep_turning(pause float8) LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		%s;
		COMMIT;
		PERFORM idem_maintain();
		COMMIT;
		PERFORM pg_sleep(pause);
	END LOOP;
END
$$
SQL
	return;
}

# same_lines GOT, EXPECTED, NAME: checks that two texts differ at most in the
# order of their lines.
sub same_lines
{
	my ($got, $expected, $name) = @_;
	my %surplus;

	$surplus{$_}++ foreach split /\n/, $got;
	$surplus{$_}-- foreach split /\n/, $expected;
	return is(join("\n", map { "$surplus{$_}: $_" } grep { $surplus{$_} } sort keys %surplus),
		'', $name);
}

# The query that returns the rows of idem_letter that have no legal state.
sub illegal_letters
{
	return slurp_file(IdemPortable::path('test/support/letter_states.sql'));
}

# letters_are_legal NODE, DATABASE
sub letters_are_legal
{
	my ($node, $database) = @_;

	# An inbox older than 1.5 has no keys.
	my $stand_ins = $node->safe_psql($database, q{SELECT to_regclass('idem_wakeup')}) ? '' : q{
		WITH idem_letter AS (SELECT *, NULL AS key, NULL::int8 AS place, NULL::bool AS held FROM idem_letter),
			 idem_wakeup AS (TABLE idem_letter LIMIT 0)};

	return is($node->safe_psql($database, $stand_ins . illegal_letters()), '',
		"$database: every letter has a legal state");
}

# script_directory NODE: where the server finds the extension's scripts.
sub script_directory
{
	my ($node) = @_;
	my $path = $node->safe_psql('postgres', q{
		SELECT string_agg(setting, '|' ORDER BY name) FROM pg_settings
		WHERE name IN ('extension_destdir', 'extension_control_path')});
	my ($sharedir) = run_command([ 'pg_config', '--sharedir' ]);

	foreach my $directory (map { ("$_$sharedir/extension", "$_/extension") }
		  split /[:|]/, $path)
	{
		return $directory if -e "$directory/idem_inbox.control";
	}
	return "$sharedir/extension";
}

1;
