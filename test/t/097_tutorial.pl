# Follows the README, the tutorial and the production checklist from their text,
# in that order and in the one database of "make try", as a new user does.
#
# Tags: slow host
# Packages: rabbitmq-server python3-pika python3-psycopg

use strict;
use warnings;

use Cwd qw(abs_path);
use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemManual qw(blocks_of start_session send_sql await_output check_output run_block end_session);
use IdemTest;
use IO::Socket::INET;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(usleep);

my $top = abs_path("$FindBin::RealBin/../..");
my ($try, @tutorial) = blocks_of('docs/tutorial.md');

# Stands for the reader's checkout, in which the tutorial saves a file.
my $checkout = PostgreSQL::Test::Utils::tempdir;
symlink "$top/examples", "$checkout/examples" or die "symlink: $!";

# "make try" makes a sandbox of its own; the packages are there already.
delete @ENV{qw(IDEM_SANDBOX MAKEFLAGS MAKELEVEL)};
local @ENV{qw(SANDBOX_INSTALLS COPT)} = qw(no -O0);
local $ENV{PG_CONFIG} = $ENV{PG_CONFIG} // 'pg_config';
local $PostgreSQL::Test::Utils::timeout_default = 600;

my $first = start_session('env', '-C', $top, 'bash', '-c', $try->{text});
my ($source) = query('') =~ /^ +(\. \S+)$/m or die 'make try names no environment';

sub query
{
	my ($sql) = @_;

	send_sql($first, $sql);
	return await_output($first) =~ s/\n\z//r;
}

# The command that runs a script in the second terminal.
sub in_second_terminal
{
	my ($script) = @_;

	return ('env', '-C', $checkout, 'bash', '-ec', "$source\n$script");
}

sub run_as
{
	my ($role, $block) = @_;
	my $session = start_session(in_second_terminal("psql -X -U $role"));

	send_sql($session, $block->{text});
	my $output = await_output($session);
	end_session($session);
	check_output($block, $output);
	return $output;
}

sub await_lock_wait
{
	foreach (1 .. 1800)
	{
		return if query('SELECT bool_or(NOT granted) FROM pg_locks') eq 't';
		usleep 100_000;
	}
	die 'the second session does not wait';
}

run_block($first, $_) foreach grep { $_->{language} eq 'sql' } blocks_of('README.md');

while (my $block = shift @tutorial)
{
	if ($block->{text} =~ /\A-- another session, which waits\n/)
	{
		my $other = start_session(in_second_terminal('psql -X'));

		send_sql($other, $block->{text});
		await_lock_wait();
		run_block($first, shift @tutorial);
		check_output($block, await_output($other));
		end_session($other);
	}
	elsif ($block->{language} eq 'python')
	{
		append_to_file("$checkout/billing.py", $block->{text});
	}
	elsif ($block->{language} eq 'sh')
	{
		my $output;

		ok(IPC::Run::run([ in_second_terminal($block->{text}) ], '>&' => \$output, IPC::Run::timeout(300)),
			"$block->{where} succeeds");
		is($output, '', "$block->{where} reports no problem");
	}
	else
	{
		run_block($first, $block);
	}
}

my ($preload, $install, $grant, $configure, $check) = blocks_of('docs/production.md');
is(query('SHOW shared_preload_libraries'), ($preload->{text} =~ /'(.*)'/)[0], 'the library is preloaded');
run_block($first, $_) foreach $install, $grant;
run_as('ops', $configure);
is(run_as('exporter', $check), '', 'the inbox is healthy');

run_as('app', { where => 'the consumers of the README and the tutorial', text => <<'SQL' });
BEGIN;
SELECT inbox.idem_claim('new', 'inventory');   -- → claimed
SELECT inbox.idem_claim('new', 'billing');     -- → claimed
COMMIT;
SQL

my $directory = query('SHOW unix_socket_directories');
my ($amqp_port) = slurp_file("$directory/env") =~ /AMQP_URL=.*:(\d+)/;
ok(end_session($first), 'make try succeeds');
ok(!-e $directory, 'it removes its files');
ok(!IO::Socket::INET->new("127.0.0.1:$amqp_port"), 'it stops RabbitMQ');

done_testing();
