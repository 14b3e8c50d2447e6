# idem_health() reads the configuration files only if they have named idem_inbox.retention,
# because the parser logs each missing include_if_exists.  It relies on the server's flag
# GUC_IS_IN_FILE, so every major version gets this test.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'idem_inbox.worker = off', q{include_if_exists = 'local.conf'} ]);
my $check = q{SELECT status, detail FROM idem_health() WHERE "check" = 'retention'};
my $is_invalid = qr/^warning\|.*idem_inbox.retention of the server .* is not valid/s;

plan skip_all => 'without fork(), the check always reads the files' if $windows_os || check_pg_config('#define EXEC_BACKEND');

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

# Sets the value in postgresql.conf, or removes it, and waits until new sessions have that.
sub in_file
{
	my ($value) = @_;

	IdemTest::write_retention($node, $value);
	IdemTest::reload($node);
	return;
}

# What a new session of the monitor finds, and whether it or the log is told of the missing file.
sub poll
{
	my $offset = -s $node->logfile;
	my (undef, $finding, $messages) = $node->psql('postgres', "SET client_min_messages = log; $check",
		extra_params => [ '-U', 'monitor' ], on_error_die => 1);

	return ($finding, ($messages . slurp_file($node->logfile, $offset)) =~ /local\.conf/ ? 'noisy' : 'quiet');
}

sub is_quiet
{
	my ($name) = @_;
	my ($finding, $noise) = poll();
	local $Test::Builder::Level = $Test::Builder::Level + 1;    ## no critic (ProhibitPackageVars)

	return like("$noise $finding", qr/^quiet ok\|/, "$name: the check passes, and names no file");
}

sql(q{CREATE ROLE monitor LOGIN; SELECT idem_grant('monitor', 'monitor'), idem_set_retention('30 days')});
foreach my $libraries ('', 'idem_inbox')
{
	my $server = $libraries ? 'preloaded' : 'not preloaded';

	$node->adjust_conf('postgresql.conf', 'shared_preload_libraries', undef);
	$node->append_conf('postgresql.conf', "shared_preload_libraries = '$libraries'");
	$node->restart;
	is_quiet("$server, after the start");
	in_file(undef);
	is_quiet("$server, after a reload");

	sql(q{SET idem_inbox.retention = '90d'; SELECT idem_maintain()});
	is_quiet("$server, after maintenance with a longer retention");
	sql('SELECT idem_maintain()');

	my $session = $node->background_psql('postgres');
	$session->query_safe("SET client_min_messages = error; SET SESSION AUTHORIZATION monitor; $check");
	in_file('180 days');
	like((poll())[0], $is_invalid, "$server: an invalid value is reported after a reload");
	like($session->query_safe($check), $is_invalid, 'also to an open session');
	in_file('180 days');
	like($session->query_safe($check), $is_invalid, 'and after a second reload');
	$session->quit;

	$node->restart;
	like((poll())[0], $is_invalid, 'and after a restart');
	is((poll())[1], 'quiet', 'which needs no file');

	in_file('180 days');
	IdemTest::write_retention($node, undef);
	$node->append_conf('postgresql.conf', q{include = 'missing.conf'});
	like((poll())[0], $is_invalid, 'and while the files lack the line, but cannot be reloaded');
	$node->adjust_conf('postgresql.conf', 'include', undef);
	in_file(undef);
	is_quiet("$server, once the line is removed");

	in_file('30d');
	is_quiet("$server, with a valid value");
	in_file(undef);
}

$node->stop;
done_testing();
