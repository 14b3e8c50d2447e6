# A message that was reported as a duplicate survives a crash and a failover.
#
# Subject: claim
# Depth: quick
# Tags: smoke internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $primary = IdemTest::new_node('primary',
	init => { allows_streaming => 1 },
	preload => 1,
	conf => [ 'autovacuum = off', 'idem_inbox.worker = off',
		'wal_writer_delay = 10s', 'wal_receiver_status_interval = 1s',
		# Writing a dirty page would flush WAL too.
		'shared_buffers = 32MB', 'bgwriter_lru_maxpages = 0' ]);

sub sql
{
	my ($query) = @_;
	return $primary->safe_psql('postgres', $query);
}

sub redeliver
{
	my ($id, $level) = @_;

	$level //= 'on';
	return sql("SET synchronous_commit = $level; SELECT idem_claim('$id', 'c', max_wait => '50 ms')");
}

# Starts a query and returns its session once it waits for the standby.
sub start_waiting
{
	my ($query) = @_;
	my $session = $primary->background_psql('postgres', on_error_stop => 0);

	$session->query_until(qr/started/, "\\echo started\n$query;\n");
	IdemTest::poll($primary, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'});
	return $session;
}

# Cancels that wait; returns the output and the messages.
sub cancel_waiting
{
	my ($query) = @_;
	my $session = start_waiting($query);

	sql(q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'});
	my $output = $session->query('');
	my $messages = $session->{stderr};
	$session->quit;
	return $output . $messages;
}

# With the WAL writer stopped, only the duplicate can flush this commit.
sql(q{SELECT idem_register('c')});
my $wal_writer = sql(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'});
IdemTest::poll($primary, "SELECT wait_event = 'WalWriterMain' FROM pg_stat_activity WHERE pid = $wal_writer");
kill 'STOP', $wal_writer;
is(redeliver('async', 'off'), 'claimed', 'an asynchronous commit');
is(redeliver('async'), 'duplicate', 'is reported as a duplicate');
kill $_, $wal_writer foreach 'QUIT', 'CONT';
$primary->stop('immediate', fail_ok => 1);
$primary->start;
is(sql(q{SELECT idem_seen('async', 'c')}), 't', 'and then survives a crash');

$primary->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($primary, 'base', has_streaming => 1);
$primary->append_conf('postgresql.conf', q{synchronous_standby_names = 'standby'});
$primary->restart;
$standby->start;
sql(q{SELECT idem_claim('old', 'c'); SELECT idem_begin('begun', 'c'); SELECT idem_claim('later', 'c')});
$standby->stop;

cmp_ok(sql('SET synchronous_commit = local; SELECT idem_pack()'), '>', 0, 'packing without the standby');
is(redeliver('old'), 'duplicate', 'does not delay a record that the standby has');

like(cancel_waiting(q{SELECT idem_claim('delayed', 'c'), idem_complete('begun', 'c')}),
	qr/claimed.*committed locally/s, 'a commit that no standby has');
is(redeliver('old'), 'duplicate', 'an old record needs no standby');
is(redeliver('delayed', $_), 'busy', "the new one is busy with $_") foreach qw(remote_write on remote_apply);
is(redeliver('delayed', $_), 'duplicate', "and a duplicate with $_") foreach qw(off local);
is(sql(q{SELECT outcome FROM idem_claim_many(ARRAY['old', 'delayed'], 'c', max_wait => '0')}),
	"duplicate\nbusy", 'in a batch');
is(sql(q{SELECT idem_seen('old', 'c'), idem_seen('delayed', 'c')}), 't|f', 'idem_seen');
like(cancel_waiting("SELECT $_"), qr/\A\S* ?ERROR:  canceling statement/, "a canceled wait is an error: $_")
  foreach q{idem_claim('delayed', 'c')}, q{idem_claim_strict('delayed', 'c')},
  q{idem_begin('delayed', 'c')}, q{idem_dead('delayed', 'c', 'x')}, q{idem_complete('begun', 'c')};

sql('SET synchronous_commit = local; VACUUM FREEZE idem_record');
is(redeliver('delayed'), 'busy', 'freezing does not make it durable');
is(sql('SET synchronous_commit = local; SELECT idem_pack()'), 2, 'it is packed');
is(redeliver('delayed'), 'busy', 'which does not either');
is(sql(q{SELECT idem_seen('old', 'c'), idem_seen('delayed', 'c')}), 't|f', 'for idem_seen too');
sql('SET synchronous_commit = local; VACUUM (FULL, FREEZE) idem_history_block');
is(redeliver('delayed'), 'busy', 'nor does rewriting history');
$primary->restart;
is(redeliver('delayed'), 'busy', 'nor does a restart');

my $session = start_waiting(q{SELECT idem_claim('delayed', 'c'), pg_current_xact_id_if_assigned()});
$standby->start;
is($session->query_safe(''), 'duplicate|', 'the standby ends the wait, which took no transaction id');
$session->quit;
is(sql(q{SET synchronous_commit = remote_apply; SELECT idem_claim('delayed', 'c')}), 'duplicate', 'remote_apply');
is($standby->safe_psql('postgres', q{SELECT idem_seen('delayed', 'c')}), 't', 'makes it visible on the standby');
is(sql(q{SELECT idem_claim('old', 'c')}), 'duplicate', 'as are old records');

$standby->safe_psql('postgres', 'SELECT pg_wal_replay_pause()');
IdemTest::poll($standby, q{SELECT pg_get_wal_replay_pause_state() = 'paused'});
is(sql(q{SELECT idem_claim('flushed', 'c');} x 2), "claimed\nduplicate", 'a record that the standby has only flushed');
is(redeliver('flushed', 'remote_apply'), 'busy', 'is busy with remote_apply');
$standby->safe_psql('postgres', 'SELECT pg_wal_replay_resume()');

# Later commits move the horizon past that record, which will share a block with 'lost'.
sql(q{SELECT idem_claim('later 1', 'c'); SELECT idem_claim('later 2', 'c')});

# Cut the standby off, end a commit's wait, redeliver, and fail over.
$standby->stop;
cancel_waiting(q{SELECT idem_claim('lost', 'c')});
sql('SET synchronous_commit = local; SELECT idem_pack()');
my @acknowledged = grep { redeliver($_) eq 'duplicate' } qw(old delayed lost);
is("@acknowledged", 'old delayed', 'only replicated messages were acknowledged');

$session = start_waiting(q{SELECT idem_claim('lost', 'c')});
sql(q{ALTER SYSTEM SET synchronous_standby_names = ''; SELECT pg_reload_conf()});
is($session->query_safe(''), 'duplicate', 'turning synchronous replication off ends a wait');
$session->quit;

$primary->stop('immediate');
$standby->start;
$standby->promote;
is($standby->safe_psql('postgres', "SELECT idem_seen('$_', 'c')"), 't', "$_ survives the failover")
  foreach @acknowledged;
is($standby->safe_psql('postgres', q{SELECT idem_claim('lost', 'c')}), 'claimed', 'the other is processed again');

$standby->stop;
done_testing();
