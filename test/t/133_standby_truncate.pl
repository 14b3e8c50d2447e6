# idem_seen() on a standby does not queue behind the replay of a TRUNCATE.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(claim_sql pass_days_sql);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $primary = IdemTest::new_node('primary',
	init => { allows_streaming => 1 },
	conf => [ 'autovacuum = off', 'max_standby_streaming_delay = -1' ]);
$primary->safe_psql('postgres', claim_sql('old', 'c') . pass_days_sql(15) . claim_sql('new', 'c'));
$primary->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'base', has_streaming => 1);
$standby->start;

my $seen = q{
	SET lock_timeout = '1s';
	SELECT idem_seen('old-1', 'c'), idem_seen('new-1', 'c'), idem_seen('unknown', 'c')};
is($standby->safe_psql('postgres', $seen), 't|t|f', 'both generations are searched');

my $report = $standby->background_psql('postgres');
$report->query_safe('BEGIN; SELECT count(*) FROM idem_inbox');
$primary->safe_psql('postgres', pass_days_sql(15));
IdemTest::poll($standby,
	q{SELECT EXISTS (SELECT FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND NOT granted)});
is($standby->safe_psql('postgres', $seen), 'f|t|f', 'while replay waits, only expired records are missed');
$report->quit;
$primary->wait_for_catchup($standby);
is($standby->safe_psql('postgres', $seen), 'f|t|f', 'the answers are the same after replay');

# With feedback the primary waits for the snapshot instead.
$standby->append_conf('postgresql.conf', "hot_standby_feedback = on\nwal_receiver_status_interval = 1");
$standby->reload;
$report = $standby->background_psql('postgres');
$report->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idem_inbox');
IdemTest::poll($primary, 'SELECT backend_xmin IS NOT NULL FROM pg_stat_replication');
is($primary->safe_psql('postgres', pass_days_sql(15) . 'SELECT count(*) FROM idem_inbox'),
	'20', 'feedback defers the TRUNCATE');
$report->quit;
ok($primary->poll_query_until('postgres', q{SELECT idem_maintain() = 'emptied'}), 'until the snapshot is gone');

$_->stop foreach $standby, $primary;
done_testing();
