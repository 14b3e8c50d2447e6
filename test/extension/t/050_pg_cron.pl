# Maintenance without the worker: idem_maintain() as a job of pg_cron, for
# servers that cannot preload idem_inbox.
#
# Subject: maintenance
# Depth: quick
# Tags: host
# Packages: postgresql-%-cron

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

chomp(my $sharedir = `pg_config --sharedir`);
if (!-e "$sharedir/extension/pg_cron.control")
{
	diag('pg_cron is missing, maintenance by it is NOT checked');
	plan skip_all => 'pg_cron is missing, maintenance by it is NOT checked';
}

my $node = IdemTest::new_node(
	'main',
	extension => 0,
	conf => [
		q{shared_preload_libraries = 'pg_cron'},
		q{cron.database_name = 'postgres'},
		'cron.use_background_workers = on',
		'max_worker_processes = 20',
		# as often as the job runs
		q{idem_inbox.naptime = '1 min'},
		'autovacuum = off'
	]);

# As little as the job needs.
$node->safe_psql(
	'postgres', q{
	CREATE EXTENSION pg_cron;
	CREATE ROLE janitor LOGIN;
	CREATE DATABASE shop});
$node->safe_psql(
	'shop', q{
	CREATE EXTENSION idem_inbox;
	GRANT EXECUTE ON FUNCTION idem_maintain() TO janitor;
	CREATE TABLE step (id int GENERATED ALWAYS AS IDENTITY, done text);
	GRANT INSERT ON step TO janitor});

sub shop
{
	my ($query) = @_;

	return $node->safe_psql('shop', $query);
}

# The job runs at each start, which is quicker than waiting for the next minute.
$node->safe_psql(
	'postgres', q{
	SELECT cron.schedule_in_database('idem_inbox', '@reboot',
		'INSERT INTO step (done) SELECT idem_maintain()', 'shop', 'janitor')});

sub run_job
{
	my $id = shop('SELECT count(*) + 1 FROM step');

	$node->restart;
	$node->poll_query_until('shop', "SELECT count(*) = $id FROM step")
	  or die 'the job did not succeed';
	return shop("SELECT done FROM step WHERE id = $id");
}

# Everything is due at once.
shop(q{
	SELECT idem_claim('old', 'c'), idem_begin('unfinished', 'c');
	SELECT idem_pack(), idem_age('30 days');}
	  . join('', map { "SELECT idem_claim('packed-$_', 'c'); SELECT idem_pack();" } 1 .. 4) . q{
	SELECT count(idem_claim(i, 'c')) FROM generate_series(1, 5000) i;
	SELECT idem_age('1 hour')});
my $vacuums = q{SELECT vacuum_count FROM pg_stat_user_tables WHERE relname = 'idem_record'};

is(run_job(), 'packed', 'one call packs');
is(shop('SELECT message_id FROM idem_record'), 'unfinished', 'all that is finished');
is(shop($vacuums), 1, 'and vacuums');
is(shop('SELECT count(group_id) FROM idem_segments'), 4, 'and merges');
is(shop(q{SELECT idem_seen('old', 'c'), idem_seen('packed-1', 'c')}), 'f|t', 'and expires');

# The server was down for an hour.
shop(q{UPDATE idem_ring SET counted_at = counted_at - interval '1 hour', current_age = '0', skipped = '0'});
is(run_job(), 'vacuumed', 'the next call vacuums what that one deleted');
is(shop(q{SELECT current_age, skipped BETWEEN '50 min' AND '55 min' FROM idem_ring}),
	'00:10:00|t', 'it counted ten naptimes of an hour');
is(shop('SELECT idem_maintain()'), 'nothing', 'and nothing is left to do');

$node->stop;
done_testing();
