# The pg_cron job of docs/start/portable.md keeps up with a consumer at full speed:
# one run removes everything that had expired when it started, whichever database has pg_cron.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my ($sharedir) = run_command([ 'pg_config', '--sharedir' ]);
plan skip_all => 'pg_cron is not installed' unless -e "$sharedir/extension/pg_cron.control";

my $schedule = example('docs/start/portable.md', 'cron');

# pg_cron runs jobs either over a connection or in a background worker.  The inbox is in the database shop.
sub start_server
{
	my ($workers, $cron_database) = @_;
	my $node = IdemTest::new_node("workers_$workers", start => 0, extension => 0,
		conf => [ 'shared_preload_libraries = pg_cron', "cron.use_background_workers = $workers",
			"cron.database_name = $cron_database", q{search_path = 'inbox, public'}, 'log_statement = none' ]);

	$node->append_conf('postgresql.conf', "cron.host = '" . $node->host . "'");
	$node->start;
	$node->safe_psql('postgres', 'CREATE DATABASE shop; CREATE ROLE janitor LOGIN');
	$node->restart;    # pg_cron's launcher has failed if its database was missing
	$node->safe_psql($cron_database, 'CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO janitor');
	$node->safe_psql('shop', 'CREATE SCHEMA inbox;' . IdemPortable::script() . q{
		GRANT USAGE ON SCHEMA inbox TO janitor;
		GRANT EXECUTE ON FUNCTION idem_maintain TO janitor;
		UPDATE idem_setting SET retention = '1 second';
		SELECT idem_begin('unfinished', 'orders');
		INSERT INTO idem_record (written_at, received_at, completed_at, consumer_id, message_id)
		SELECT t, t, t, 1, md5(i::text) FROM generate_series(1, 50000) i, (SELECT now() - interval '1 day') old(t)});
	return $node;
}

my ($apart, $together) = (start_server('off', 'postgres'), start_server('on', 'shop'));
like(($apart->psql('postgres', "SET ROLE janitor; $schedule"))[2],
	qr/permission denied for function schedule_in_database/, 'the call is refused without EXECUTE');
$apart->safe_psql('postgres', 'GRANT EXECUTE ON FUNCTION cron.schedule_in_database TO janitor');

my $script = $apart->basedir . '/claim.sql';
append_to_file($script, "SELECT idem_claim(gen_random_uuid(), 'orders'), idem_complete()");
# pg_cron starts jobs on the minute.  An earlier consumer would only keep a core busy.
$apart->safe_psql('postgres', 'SELECT pg_sleep(50 - extract(second FROM now()))');
my $consumer = IPC::Run::start([ 'pgbench', '-n', '-M', 'prepared', '-T', '600', '-f', $script, $apart->connstr('shop') ]);
$apart->poll_query_until('shop', 'SELECT count(*) > 55000 FROM idem_record') or die 'the consumer makes no progress';
$apart->safe_psql('postgres', "SET ROLE janitor; $schedule");
$together->safe_psql('shop', 'SET ROLE janitor;' . $schedule =~ s/_in_database//r =~ s/, 'shop'//r);

foreach my $server ([ $apart, 'postgres' ], [ $together, 'shop' ])
{
	my ($node, $cron_database) = @$server;
	my $run = '(SELECT * FROM cron.job_run_details ORDER BY runid LIMIT 1) run';

	$node->poll_query_until($cron_database, "SELECT end_time IS NOT NULL FROM $run") or die 'the job has not ended';
	my ($status, $start) = split /\|/, $node->safe_psql($cron_database, "SELECT status, start_time FROM $run");
	is($status, 'succeeded', "with pg_cron in $cron_database, the job succeeds");
	is( $node->safe_psql('shop', "SELECT message_id FROM idem_inbox
			WHERE completed_at IS NULL OR completed_at < '$start'::timestamptz - interval '2 seconds' LIMIT 5"),
		'unfinished', 'of the older records only the unfinished one is left');
	note $node->safe_psql($cron_database, "SELECT end_time - start_time, return_message FROM $run");
}
ok($consumer->pumpable, 'the consumer ran throughout');

$consumer->kill_kill;
$_->stop foreach $apart, $together;
done_testing();
