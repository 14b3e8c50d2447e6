# The worker clears a backlog without waiting for the next round, whatever timeouts are set.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use Test::More;

my $node = new_worker_node('main', 'idem_inbox.worker = off', "maintenance_work_mem = '1MB'");

# Each step outlasts a visit, and the backlog takes several.
$node->safe_psql('postgres', q{
	SELECT idem_maintain();
	SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 12000)), 'c');
	SELECT idem_age('1 hour');
	CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1.1); RETURN NULL; END';
	CREATE TRIGGER slow AFTER INSERT ON idem_history_segment EXECUTE FUNCTION slow();
	SELECT format('ALTER DATABASE postgres SET %I = 1000', name) FROM pg_settings
	WHERE name IN ('statement_timeout', 'transaction_timeout') \gexec});
$ENV{PGOPTIONS} = join ' ', map { "-c ${_}_timeout=0" } 'statement', $node->pg_version >= 17 ? 'transaction' : ();    ## no critic (RequireLocalizedPunctuationVars)

set_conf($node, 'idem_inbox.worker', 'on');
IdemTest::poll($node, 'SELECT count(*) > 0 FROM idem_segments');
set_conf($node, 'idem_inbox.naptime', '1h');
is(wait_for_packing($node, 'postgres'), 12000, 'everything is packed before the next round');
cmp_ok($node->safe_psql('postgres', 'SELECT count(*) FROM idem_segments'), '>=', 3, 'in several steps');

IdemTest::poll($node, q{SELECT query ~ 'naptime' FROM pg_stat_activity WHERE backend_type = 'idem_inbox launcher'});
is(count_in_log($node, qr/due to \w+ timeout/), 0, 'no step has timed out');

$node->stop;
done_testing();
