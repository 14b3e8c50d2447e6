# Maintenance returns the space of an import.  No claim waits long for that, and a standby
# gets the exclusive lock once a day at most.
#
# Subject: maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use IdemWorkerTest;
use PostgreSQL::Test::Cluster;
use Test::More;

# A vacuum cannot truncate a page that the background writer has pinned.
my $node = IdemTest::new_node('main',
	init => { allows_streaming => 1 },
	preload => 1,
	conf => [ "idem_inbox.naptime = '1s'", 'autovacuum = off', 'shared_buffers = 128MB', 'bgwriter_lru_maxpages = 0' ]);
my $sizes = q{SELECT pg_relation_size('idem_record') >> 20, pg_indexes_size('idem_record') >> 20};
my $steps = 'SELECT idem_maintain();' x 4;
my $imports = 0;

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

# The fill factors make a backlog of over 10 MB in the key, and 30 MB in the table, cheap.
sub import_and_pack
{
	$imports++;
	sql(qq{SELECT count(idem_import('$imports-' || lpad(n::text, 400, '0'), 'c')) FROM generate_series(1, 4500) n; SELECT idem_pack()});
	return;
}

sub is_large
{
	my ($name) = @_;

	return like(sql($sizes), qr/^\d\d\|\d\d$/, $name);
}

sql(q{
	SELECT idem_register('c');
	ALTER TABLE idem_record SET (fillfactor = 10);
	ALTER INDEX idem_record_pkey SET (fillfactor = 10)});
$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->append_conf('postgresql.conf', 'max_standby_streaming_delay = 0');
$standby->start;

import_and_pack();
is_large('an import leaves its space');
set_conf($node, 'idem_inbox.worker', 'on');
ok($node->poll_query_until('postgres', $sizes, '0|0'), 'the worker returns it');
set_conf($node, 'idem_inbox.worker', 'off');
IdemTest::poll($node, q{SELECT bool_and(query = 'idem_inbox.worker is off') FROM pg_stat_activity WHERE backend_type ^@ 'idem_inbox'});

# This transaction holds the table, but no snapshot that a vacuum would conflict with.
$node->wait_for_catchup($standby);
my $reader = $standby->background_psql('postgres');
$reader->query_safe('BEGIN; LOCK idem_record IN ACCESS SHARE MODE');
import_and_pack();
sql($steps);
is_large('a second backlog on the same day keeps its space');
$node->wait_for_catchup($standby);
is($reader->query_safe('SELECT 1; COMMIT'), 1, "and the standby's transaction survives");
$reader->quit;

my $session = $node->background_psql('postgres');
$session->query_safe(q{BEGIN; LOCK idem_record IN ACCESS SHARE MODE});
sql("SELECT idem_age('25 hours'); $steps");
is_large('maintenance does not wait for a transaction that uses the table');
$session->query_safe('COMMIT');

$session->query_safe("SELECT idem_age('6 hours')");
$session->query_safe('BEGIN; SELECT idem_maintain()');
is(sql(q{SET lock_timeout = '10s'; SELECT idem_claim('meanwhile', 'c')}), 'claimed', "a claim does not wait for a scheduler's open transaction");
$session->query_safe('COMMIT');
is(sql($sizes), '0|0', 'a later cleanup returns the space, without any new record to pack');

# Each of these begins after the step, and is in the way when that commits.
foreach my $obstacle (q{SELECT idem_claim('open', 'c')}, 'GRANT SELECT ON idem_record TO pg_monitor')
{
	my $other = $node->background_psql('postgres');

	sql("SELECT idem_age('25 hours')");
	import_and_pack();
	$session->query_safe('BEGIN; SELECT idem_maintain()');
	$other->query_safe("BEGIN; $obstacle");
	$session->query_safe('COMMIT');
	like(sql($sizes), qr/^0\|\d\d$/, "the rebuild gives way to $obstacle");
	$other->query_safe('ROLLBACK');
	$other->quit;
}

# The standby is not of that name, so only a local commit would return.
sql("SELECT idem_age('25 hours')");
set_conf($node, 'synchronous_standby_names', 'absent');
IdemTest::poll($node, q{SELECT current_setting('synchronous_standby_names') = 'absent'});
$session->query_until(qr/started/, "\\echo started\nSELECT idem_maintain();\n");
IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'});
is(sql(q{SELECT count(*) FROM pg_locks WHERE relation = 'idem_record'::regclass AND mode = 'AccessExclusiveLock'}), 0,
	'a commit that waits for a standby does not hold the lock');
set_conf($node, 'synchronous_standby_names', '');
$session->query_safe('SELECT');
$session->quit;

sql("SELECT idem_age('25 hours'); $steps");
is(sql($sizes), '0|0', 'the key is rebuilt on the next day');
$node->wait_for_catchup($standby);
my $known = q{SELECT count(*), idem_seen('meanwhile', 'c'), idem_seen('1-' || lpad('7', 400, '0'), 'c') FROM idem_inbox};
is($_->safe_psql('postgres', $known), '18001|t|t', $_->name . ' knows every record') foreach $node, $standby;
is(sql(q{SELECT idem_claim('meanwhile', 'c')}), 'duplicate', 'and the rebuilt key finds a copy');

# A row at the third megabyte stops the truncation there, as new messages do in a busy inbox.
sql(q{SELECT idem_age('25 hours');
	SELECT count(idem_import('0-' || lpad(n::text, 400, '0'), 'c')) FROM generate_series(1, 400) n;
	SELECT idem_begin('0-unfinished', 'c')});
import_and_pack();
sql($steps);
like(sql($sizes), qr/^[1-9]\|0$/, 'the key is rebuilt although the table keeps some megabytes');

# With long ids, ordinary packing leaves a key that is large, and larger than its table.
my $key_file = q{SELECT pg_relation_filenode('idem_record_pkey')};
my $steady = sql($key_file);
sql(qq{ALTER TABLE idem_record SET (fillfactor = 40);
	SELECT count(idem_import('steady-' || lpad(n::text, 400, '0'), 'c')) FROM generate_series(1, 4000) n; SELECT idem_pack()});
sql("SELECT idem_age('25 hours'); $steps") foreach 1, 2;
like(sql($sizes), qr/^[45]\|(9|10|11)$/, 'a steady inbox keeps its space');
is(sql($key_file), $steady, 'and its key is not rebuilt');

$standby->stop;
$node->stop;
is(errors_in_log($node), '', 'no error in the log');
done_testing();
