# Inserts, updates and deletes made while pg_repack rebuilds a table survive.
#
# Subject: table
# Depth: quick
# Tags: host
# Packages: postgresql-%-repack

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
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
	SELECT idem_pack(), idem_begin('begun', 'c');
	CREATE FUNCTION pause() RETURNS event_trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_advisory_xact_lock(1); END';
	CREATE EVENT TRIGGER pause ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION pause()});
my $rows = 'SELECT count(*), md5(string_agg(i::text, NULL ORDER BY message_id)) FROM idem_inbox i';
my $session = $node->background_psql('postgres');
my $n = 1000;

# pg_repack needs a key, which idem_manifest lacks.
foreach my $table (split /\n/, $session->query_safe(q{
	SELECT indrelid::regclass FROM pg_extension, pg_index WHERE indrelid = ANY (extconfig) AND indisprimary}))
{
	my $file = "SELECT pg_relation_filenode('$table')";
	my $old_file = $session->query_safe($file);

	$session->query_safe('SELECT pg_advisory_lock(1)');
	my $repack = IPC::Run::start([ 'pg_repack', '--no-kill-backend', '-t', $table,
		'-h', $node->host, '-p', $node->port, 'postgres' ]);
	IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'advisory'});
	$session->query_safe(qq{
		SELECT idem_claim($n + 1, 'c'), idem_finish('1');
		SELECT idem_complete('begun', 'c'), idem_forget(7, 'c');
		SELECT idem_claim(8, 'c'), idem_forget(8, 'c'), idem_claim(8, 'c')});

	# These would wait for pg_repack's lock on idem_ring.
	$session->query_safe('SELECT idem_pack(); SELECT idem_maintain()') if $table ne 'idem_ring';
	$session->query_safe("SELECT * FROM idem_claim_many(ARRAY[$n + 2, $n + 3], 'c')");
	$n += 3;
	my $before = $session->query_safe($rows);
	$session->query_safe('SELECT pg_advisory_unlock(1)');

	ok($repack->finish, "$table: pg_repack succeeds");
	isnt($session->query_safe($file), $old_file, 'the table was rebuilt');
	is($session->query_safe("$rows; SELECT * FROM idem_check()"), $before, 'the records are the same');
	$node->safe_psql('postgres', 'SELECT idem_pack()');
	is($session->query_safe("SELECT i FROM generate_series(1, $n) i WHERE idem_claim(i, 'c') = 'claimed'"),
		7, 'only the forgotten message is claimed again');
}

$session->quit;
$node->stop;
done_testing();
