# Without preloading, one launcher serves 100 sessions that start at once, and 200 databases.
#
# Tags: slow load

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = stock_server('main', conf => [ 'max_connections = 120', 'log_statement = none', 'autovacuum = off' ]);
my $script = $node->basedir . '/delivery.sql';

install_inbox($node, 'shop');
append_to_file($script, delivery() =~ s/; */;\n/gr . 'INSERT INTO public.seen SELECT pid ' . launchers() . ";\n");
$node->safe_psql('shop', 'CREATE TABLE public.seen (pid int)');
$node->restart;
$node->command_like([ qw(pgbench -n -c 100 -j 4 -t 3 -f), $script, 'shop' ], qr{processed: 300/300}, 'no claim fails');
expires($node, 'shop', 'after 100 sessions have started at once');
is($node->safe_psql('shop', 'SELECT pid FROM public.seen UNION SELECT pid ' . launchers()),
	launcher_pid($node), 'they have seen only one launcher');

# Of the copies, only the last one asks for the worker.
$node->safe_psql('shop', 'SELECT idem_autostart_worker(false)');
has_no_launcher($node, 'for a while');
deliver($node, 'shop');
$node->safe_psql('postgres', join '', map { "CREATE DATABASE copy_$_ TEMPLATE shop STRATEGY file_copy;" } 1 .. 200);
$node->safe_psql('copy_200', 'SELECT idem_autostart_worker()');
expires($node, 'copy_200', 'at the end of a long round');
is(records($node, 'copy_100'), 1, 'the other inboxes keep theirs');

# The launcher's last round is long enough here for a call to arrive after it has passed shop.
my $ending = launcher_pid($node);
$node->safe_psql('copy_200', 'SELECT idem_autostart_worker(false)');
$node->safe_psql('shop', q{
	SET statement_timeout = '10min';
	DO $$ BEGIN
		WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'idem_inbox worker' AND datname ^@ 'copy_') OR
			  NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'userlock' AND objsubid = 2) LOOP
			PERFORM pg_sleep(0.001), pg_stat_clear_snapshot();
		END LOOP;
	END $$;
	SELECT idem_autostart_worker()});
expires($node, 'shop', "after a call during the launcher's last round");
isnt(launcher_pid($node), $ending, 'which has started another launcher');
is(errors_in_log($node), '', 'the log has no error');

$node->stop;
done_testing();
