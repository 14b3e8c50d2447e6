# Inserts, updates and deletes made while pg_repack rebuilds a table survive.
#
# Tags: host
# Packages: postgresql-%-repack

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main');
plan skip_all => 'pg_repack is not installed'
  unless $node->safe_psql('postgres', q{SELECT count(*) FROM pg_available_extensions WHERE name = 'pg_repack'});

# The event trigger stops pg_repack once it has copied the rows.
$node->safe_psql('postgres', q{
	CREATE EXTENSION pg_repack;
	SELECT count(idem_claim(i, 'c')) FROM generate_series(1, 1000) i;
	SELECT idem_begin('begun', 'c');
	CREATE FUNCTION pause() RETURNS event_trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_advisory_xact_lock(1); END';
	CREATE EVENT TRIGGER pause ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION pause()});
my $file = q{SELECT pg_relation_filenode('idem_generation_1')};
my $rows = 'SELECT count(*), md5(string_agg(i::text, NULL ORDER BY message_id)) FROM idem_inbox i';
my $session = $node->background_psql('postgres');
my $old_file = $session->query_safe($file);

$session->query_safe('SELECT pg_advisory_lock(1)');
my $repack = IPC::Run::start([ 'pg_repack', '--no-kill-backend', '-t', 'idem_generation_1',
	'-h', $node->host, '-p', $node->port, 'postgres' ]);
IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'advisory'});
$session->query_safe(q{
	SELECT idem_claim(1001, 'c'), idem_finish('1');
	SELECT * FROM idem_claim_many(ARRAY[1002, 1003], 'c');
	SELECT idem_complete('begun', 'c'), idem_forget(7, 'c')});
my $before = $session->query_safe($rows);
$session->query_safe('SELECT pg_advisory_unlock(1)');

ok($repack->finish, 'pg_repack succeeds');
isnt($session->query_safe($file), $old_file, 'the table was rebuilt');
is($session->query_safe($rows), $before, 'it has the same rows');
is($session->query_safe(q{SELECT i FROM generate_series(1, 1003) i WHERE idem_claim(i, 'c') = 'claimed'}),
	7, 'only the forgotten message is claimed again');

$session->quit;
$node->stop;
done_testing();
