# Maintenance is the primary's: a standby has no launcher until it is promoted.
#
# Subject: worker
# Depth: quick
# Tags: clock

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $primary = IdemTest::new_node('primary',
	preload => 1,
	init => { allows_streaming => 1 },
	conf => [ "idem_inbox.naptime = '1s'" ]);
$primary->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'backup', has_streaming => 1);
$standby->start;

# A commit does not wait for a standby that is not there: it would keep its
# locks.
$primary->safe_psql('postgres',
	"SELECT count(idem_claim('m-' || i, 'c')) FROM generate_series(1, 5000) i");
set_conf($primary, 'synchronous_standby_names', 'absent');
age($primary, 'postgres', '1 hour');
is(wait_for_packing($primary, 'postgres'), 5000, 'the worker packs while a synchronous standby is missing');
set_conf($primary, 'synchronous_standby_names', '');

$primary->wait_for_catchup($standby);
is( $standby->safe_psql('postgres', "
		SELECT idem_seen('m-1', 'c'), records, (
			SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'idem_inbox%')
		FROM idem_segments"),
	't|5000|0', 'a standby follows, without a launcher');

$primary->stop;
$standby->promote;
age($standby, 'postgres');
IdemTest::poll($standby, "SELECT NOT idem_seen('m-1', 'c')");
pass('maintenance goes on after promotion');
is( $standby->safe_psql('postgres', "
		SELECT count(*) FROM pg_stat_activity
		WHERE backend_type = 'idem_inbox launcher'"),
	'1', 'by a launcher of its own');

$standby->stop;
is(errors_in_log($_), '', 'no error in the log') foreach $primary, $standby;
done_testing();
