# The launcher and its workers are not in the way of what is done to whole
# databases, and keep out of those that are not theirs.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = new_worker_node('databases');

#
# Databases to keep out of
#
$node->safe_psql('template1', 'CREATE EXTENSION idem_inbox');
$node->safe_psql('postgres', "CREATE DATABASE $_") foreach qw(app closed);
$node->safe_psql('postgres', 'CREATE DATABASE bare TEMPLATE template0');
$node->safe_psql('postgres', 'ALTER DATABASE closed ALLOW_CONNECTIONS false');

my %worker = map { $_ => worker_of($node, $_) }
  qw(postgres app bare closed template0 template1);
my $offset = -s $node->logfile;
wait_for_visits($node, $worker{app}, 2);
cmp_ok(visits($node, $worker{bare}, $offset),
	'>', 1, 'a database without the extension is visited, to no effect');
is(visits($node, $worker{$_}, $offset), 0, "$_ is left alone")
  foreach qw(closed template0 template1);

#
# So many grants that a database's row is toasted, which the launcher cannot read
#
my $launcher = q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'idem_inbox launcher'};
my $launcher_pid = $node->safe_psql('postgres', $launcher);
$node->safe_psql('postgres', 'CREATE DATABASE tenants');
my $tenants = worker_of($node, 'tenants');
$node->safe_psql('tenants', q{SELECT idem_claim('counted', 'c')});
$node->safe_psql('postgres', join('', map { "CREATE ROLE tenant_$_;" } 1 .. 800)
	  . 'GRANT CONNECT ON DATABASE tenants TO ' . join(', ', map { "tenant_$_" } 1 .. 800));
is($node->safe_psql('postgres', q{SELECT pg_relation_size(reltoastrelid) > 0 FROM pg_class WHERE relname = 'pg_database'}),
	't', 'the grants on a database are stored out of line');
wait_for_visits($node, $tenants, 2);
is($node->safe_psql('postgres', $launcher), $launcher_pid, 'the same launcher visits that database, and prunes the counters');
$node->safe_psql('postgres', 'DROP DATABASE tenants');

#
# CREATE DATABASE ... TEMPLATE, while a worker is in the original
#
keep_busy($node, 'app');
IdemTest::poll($node, 'SELECT EXISTS (' . worker_in('app') . ')');
$node->safe_psql('postgres', 'CREATE DATABASE copy TEMPLATE app');
pass('a database is copied while a worker is in it');
is(wait_for_packing($node, $_), 5000, "the worker finishes its work in $_") foreach qw(app copy);
$node->safe_psql('app', 'DROP FUNCTION busy CASCADE');

#
# DROP DATABASE, while a worker is in it
#
IdemTest::poll($node, 'SELECT EXISTS (' . worker_in('copy') . ')');
$node->safe_psql('postgres', 'DROP DATABASE copy');
pass('a database is dropped while a worker is in it');

#
# A database that is locked, as while it is being dropped or copied
#
my $session = $node->background_psql('postgres');
$session->query_safe('BEGIN; ALTER DATABASE app RENAME TO renamed');
$offset = -s $node->logfile;
wait_for_visits($node, $worker{postgres}, 1);
is(visits($node, $worker{app}, $offset),
	0, 'nobody waits for a locked database, the others are visited');
$session->query_safe('COMMIT');
wait_for_visits($node, $worker{app}, 1);
pass('which is visited again, by its new name');
$session->quit;

#
# What hangs in one database does not stop the others
#
$node->safe_psql('postgres', 'CREATE DATABASE hanging');
$node->safe_psql('hanging', q{
	CREATE EXTENSION IF NOT EXISTS idem_inbox;
	SELECT idem_claim('m-1', 'c');
	CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		PERFORM pg_sleep(10000);
		RETURN NULL;
	END $$;
	CREATE TRIGGER hang BEFORE DELETE ON idem_record EXECUTE FUNCTION hang()});
my $healthy = -s $node->logfile;
age($node, 'hanging');
$node->wait_for_log(
	qr/idem_inbox worker failed in database "hanging": canceling statement due to statement timeout/,
	$healthy);
pass('a step that hangs is cancelled');
wait_for_visits($node, worker_of($node, 'postgres'), 1);
pass('and the others are maintained');

$node->stop;
unlike(substr(slurp_file($node->logfile), 0, $healthy),
	qr/ERROR:|PANIC:|TRAP:|idem_inbox worker .*fail/,
	'no other error in the log');
done_testing();
