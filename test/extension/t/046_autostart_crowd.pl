# Without preloading, one launcher serves 100 sessions that start at once, and 200 databases.
#
# Subject: worker
# Depth: full
# Tags: load internals processes

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemTest;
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

# The copies of a database that has declined the worker get one, unless they decline it too.
$node->safe_psql('shop', 'SELECT idem_autostart_worker(false)');
has_no_launcher($node, 'for a while');
deliver($node, 'shop');
$node->safe_psql('postgres', join '', map { "CREATE DATABASE copy_$_ TEMPLATE shop STRATEGY file_copy;" } 1 .. 200);
$node->safe_psql('copy_100', 'SELECT idem_autostart_worker(false)');
deliver($node, 'copy_1');
expires($node, 'copy_200', 'at the end of a long round');
is(records($node, $_), 1, "$_ keeps its record") foreach qw(shop copy_100);
is(errors_in_log($node), '', 'the log has no error');

$node->stop;
done_testing();
