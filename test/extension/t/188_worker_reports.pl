# What a DBA sees of maintenance: its steps, its phase, and who blocks it.
# 187_stalls.pl has many more causes.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use IdemWorkerTest;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(usleep);

my $node = new_worker_node('main', 'autovacuum = off', "autovacuum_naptime = '1s'", 'track_counts = on',
	'idem_inbox.worker = off', 'log_statement = none');
my $session = $node->background_psql('postgres');
my $pid = $session->query_safe('SELECT pg_backend_pid()');

sub sql
{
	my ($query, $role) = @_;

	return $node->safe_psql('postgres', ($role ? "SET ROLE $role; " : '') . $query);
}

# Returns a step's result, and what it has logged.
sub logged_step
{
	my ($threshold) = @_;
	my $start = -s $node->logfile;
	my $result = sql(($threshold // '') =~ s/.+/SET idem_inbox.log_maintenance_min_duration = '$&';/r . 'SELECT idem_maintain()');

	return join '|', $result,
	  slurp_file($node->logfile, $start) =~ /maintenance step in database "postgres": (\w+), duration: [0-9.]+ ms\n.*DETAIL:  (.*)/;
}

# Logging steps
is(logged_step(), 'nothing', 'steps are not logged by default');
is(logged_step('1h'), 'nothing', 'nor those that are quicker than the setting');
sql(q{SELECT count(idem_claim(n, 'c')) FROM generate_series(1, 5000) n; SELECT idem_age('1 hour')});
is(logged_step(0), 'packed|packed|Records packed: 5000, expired: 0. Tables vacuumed: none.', 'packing');

# These began after the packing, so only their locks are in the way.
foreach my $obstacle ('GRANT SELECT ON idem_record TO PUBLIC', 'ANALYZE idem_record')
{
	$session->query_safe("BEGIN; $obstacle");
	is(sql(q{SET lock_timeout = '1min'; SELECT idem_maintain()}), 'waiting', "the vacuum is left for later after $obstacle");
	like(sql('SELECT max(waits_for) FROM idem_generation'), qr/^transaction of pid $pid,/, 'and idem_generation says why');
	$session->query_safe('ROLLBACK');
}
is(logged_step(0), 'vacuumed|vacuumed|Records packed: 0, expired: 0. Tables vacuumed: idem_record.', 'vacuuming');

age($node, 'postgres');
$session->query_safe('BEGIN; GRANT SELECT ON idem_history_block TO PUBLIC');
is( logged_step(0),
	'expired|expired|Records packed: 0, expired: 5000. Tables vacuumed: idem_history_segment, idem_history_filter.',
	'expiry, which does not wait for a vacuum');
$session->query_safe('ROLLBACK');

# Autovacuum would lock idem_ring, and then wait for the GRANT.  By its third
# round, it has had its chance.
$session->query_safe('BEGIN; GRANT SELECT ON idem_ring TO PUBLIC');
sql('SELECT idem_maintain();' x 200);
set_conf($node, 'autovacuum', 'on');
foreach my $round (1 .. 3)
{
	sql("CREATE TABLE round_$round AS SELECT generate_series(1, 1000)");
	IdemTest::poll($node, "SELECT pg_stat_get_autoanalyze_count('round_$round'::regclass) > 0");
}
set_conf($node, 'autovacuum', 'off');
is(sql('SELECT idem_maintain()'), 'nothing', 'no autovacuum that a GRANT holds up is in the way of a step');
$session->query_safe('ROLLBACK');

# Its dead rows are therefore maintenance's own business.
sql(q{SELECT idem_claim(1, 'c'), idem_age('1 day')});
like(logged_step(0), qr/Tables vacuumed: .*idem_ring\./, 'a cleanup vacuums idem_ring once that has grown');

# A role with only the grants of version 1.10, as its dump restores them.
sql(q{
	CREATE ROLE watcher;
	GRANT SELECT ON idem_generation TO watcher;
	GRANT EXECUTE ON FUNCTION idem_next_step, idem_health_maintenance TO watcher});
like(($node->psql('postgres', 'SET ROLE watcher; SELECT idem_inbox_private._idem_stall()'))[2],
	qr/permission denied for schema/, 'the function behind the view cannot be called directly');

# A blocked worker
$session->query_safe('BEGIN; ANALYZE idem_ring');
set_conf($node, 'idem_inbox.worker', 'on');
my $blocked = qr/maintenance is blocked in database "postgres".*\n.*DETAIL:  The session with pid $pid .* on public.idem_ring/;
$node->wait_for_log($blocked);
is(count_in_log($node, qr/worker in database "postgres": waiting/) >= 3, 1, 'the worker logs its third blocked visit');
wait_for_visits($node, worker_of($node, 'postgres'), 2);
is(count_in_log($node, $blocked), 1, 'and no later one');
is( sql(q{SELECT waits_for, last_error FROM idem_generation WHERE role = 'current'}, 'watcher'),
	"lock held by pid $pid|another transaction holds a conflicting lock", 'idem_generation names the blocker');
sql(sql(q{SELECT hint FROM idem_health_maintenance() WHERE status = 'warning'}, 'watcher'));
$session->{run}->kill_kill;
$node->wait_for_log(qr/no longer blocked in database "postgres"/);
ok($node->poll_query_until('postgres', 'SELECT bool_and(last_error IS NULL) FROM idem_generation'), 'the hint ends the stall');

# The phase, while a trigger waits for a lock.
$session = $node->background_psql('postgres');
$session->query_safe('SELECT pg_advisory_lock(1)');
sql(q{
	CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
		AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
	CREATE TRIGGER pause AFTER INSERT ON idem_history_segment EXECUTE FUNCTION pause();
	SELECT count(idem_claim(n, 'c')) FROM generate_series(1, 5000) n;
	SELECT idem_age('1 hour')});
ok( $node->poll_query_until('postgres', q{
		SELECT query = 'taking a maintenance step: packing' FROM pg_stat_activity WHERE wait_event = 'advisory'}),
	'pg_stat_activity shows the phase');
$session->quit;
is(wait_for_packing($node, 'postgres'), 5000, 'which then ends');

# Databases to which the worker cannot connect.  Each has had a claim, so the
# launcher knows of its inbox.
sub open_inbox
{
	my ($database) = @_;

	sql("CREATE DATABASE $database");
	$node->safe_psql($database, q{CREATE EXTENSION idem_inbox; BEGIN; SELECT idem_claim(1, 'c'); COMMIT});
	return $node->background_psql($database);
}

sub check_resumed
{
	my ($database) = @_;

	$node->wait_for_log(qr/maintenance has resumed in database "$database"/);
	ok($node->poll_query_until($database, 'SELECT count(*) = 0 FROM idem_inbox'), "$database: then the record expires");
	is(count_in_log($node, qr/skips database "$database"/), 1, "$database: the log has named the cause once");
	return;
}

$session = open_inbox('closed');
sql('ALTER DATABASE closed ALLOW_CONNECTIONS false');
$node->wait_for_log(qr/skips database "closed": the database does not allow connections/);
$session->query_safe(q{SELECT idem_age('30 days')});

# The check warns only once maintenance is late.
my $hint = '';
foreach (1 .. 10 * $PostgreSQL::Test::Utils::timeout_default)
{
	$hint = $session->query_safe(q{SELECT hint FROM idem_health() WHERE "check" = 'maintenance'});
	last if $hint ne '';
	usleep(100_000);
}
like($hint, qr/ALLOW_CONNECTIONS true/, 'closed: a session that was already open gets a hint');
$session->query_safe($hint);
$session->quit;
check_resumed('closed');

$session = open_inbox('locked');
$session->query_safe(q{BEGIN; SELECT idem_age('30 days'); LOCK pg_class});
$node->wait_for_log(qr/skips database "locked": another transaction has locked the database or its pg_class/);
$session->query_safe('COMMIT');
$session->quit;
check_resumed('locked');

# The portable edition, owned by a role that cannot see what others do.
sql('CREATE ROLE master LOGIN; CREATE DATABASE managed OWNER master');
$node->safe_psql('managed', 'SET ROLE master; ' . IdemPortable::script());
my $check = q{FROM idem_health() WHERE "check" = 'maintenance'};
foreach my $obstacle ('CREATE INDEX ON idem_record (received_at)', 'ANALYZE', 'ALTER TABLE idem_setting ADD note text')
{
	$node->safe_psql('managed', q{
		SELECT idem_claim(1, 'c'), idem_age('30 days');
		INSERT INTO idem_sweep VALUES (true, now() - interval '3 days', 0, 0)});
	$session = $node->background_psql('managed');
	$pid = $session->query_safe('SELECT pg_backend_pid()');
	$session->query_safe("BEGIN; $obstacle");
	like($node->safe_psql('managed', "SELECT status, detail $check"),
		qr/^warning\|Maintenance is blocked.* pid $pid /, "portable: idem_health() names the session of $obstacle");
	$node->safe_psql('managed', $node->safe_psql('managed', "SELECT hint $check"));
	$session->{run}->kill_kill;
	is($node->safe_psql('managed', "SELECT idem_maintain(); SELECT count(*) FROM idem_inbox; SELECT status $check"),
		"expired\n0\nok", 'portable: and its hint ends the stall');
}

$node->stop;
done_testing();
