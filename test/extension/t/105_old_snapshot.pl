# REPACK (CONCURRENTLY), pg_repack and a rewriting ALTER TABLE make a table look
# empty to an older snapshot.  No call may then lose data or report damage.
#
# Subject: claim table
# Depth: quick
# Tags: pg19

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use Test::More;

my $node = IdemTest::new_node('main', init => { allows_streaming => 1 }, conf => ['autovacuum = off']);
my $has_repack = $node->safe_psql('postgres', 'SHOW server_version_num') >= 190000;
my $database;

$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($database, $query);
}

sub rewrite
{
	my ($table) = @_;

	return "ALTER TABLE $table SET UNLOGGED; ALTER TABLE $table SET LOGGED";
}

# The rows or the SQLSTATE of a query whose transaction began before a table was rewritten.
sub with_old_snapshot
{
	my ($table, $query) = @_;
	my $command = $has_repack && $table ne 'idem_setting' ? "REPACK (CONCURRENTLY) $table" : rewrite($table);
	my @answers = IdemPortable::answers($node, $database,
		'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT;', "\\! psql -qXc '$command' $database", "$query;", 'COMMIT;');

	die "$command: $answers[1]" if $answers[1] ne '';
	return $answers[2];
}

sub must_be_repeated
{
	my ($table, $query) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;    ## no critic (ProhibitPackageVars)

	return like(with_old_snapshot($table, $query), qr/ERROR:  40001\z/, "$database, $table: $query");
}

foreach (qw(postgres portable))
{
	$database = $_;
	sql(q{SELECT idem_fail('a', 'keyed', 'down', 'x'), idem_set_key('a', 'keyed', 'k');
		SELECT idem_receive('b', 'keyed', 'x'), idem_set_key('b', 'keyed', 'k');
		SELECT idem_settle('a', 'keyed', 'letter', 'dismiss')});
	must_be_repeated('idem_letter', q{SELECT idem_take('keyed')});
	is(sql(q{SELECT message_id FROM idem_take('keyed')}), 'b', "$database: the key's next message is woken");

	must_be_repeated('idem_letter', q{CALL idem_erase('keyed', everything => true)});
	must_be_repeated('idem_quarantine', 'SELECT idem_maintain()');
}

$database = 'portable';
sql(q{SELECT idem_register('long', retention => '90 days');
	SELECT idem_claim('m', 'long');
	SELECT idem_claim('m', 'short'), idem_send('queue', 'x');
	SELECT idem_age('20 days')});
must_be_repeated('idem_outbox', q{CALL idem_erase('short', everything => true)});
must_be_repeated('idem_consumer', 'SELECT idem_maintain()');
must_be_repeated('idem_consumer', q{INSERT INTO idem_consumer (name, owner) VALUES ('new', user); SELECT idem_maintain()});
must_be_repeated('idem_consumer', q{SELECT idem_seen('m', 'long')});
must_be_repeated('idem_setting', 'SELECT idem_health()');
must_be_repeated('idem_setting', q{SELECT idem_set_retention('30 days')});
is(with_old_snapshot('idem_stream', 'SELECT idem_maintain() AS done'), "done\nexpired", 'other tables do not matter');
is(sql(q{SELECT idem_seen('m', 'long'), idem_seen('m', 'short')}), 't|f', 'each consumer has kept its retention');
is(sql(q{DELETE FROM idem_consumer; SELECT FROM idem_age('20 days'); SELECT idem_maintain(); SELECT count(*) FROM idem_record WHERE message_id = 'm'}),
	"expired\n0", 'records also expire after the last consumer has gone');

$database = 'postgres';
sql(q{SELECT idem_claim('m', 'packed'); SELECT idem_claim('m', 'sender'), idem_send('queue', 'x'); SELECT idem_pack()});
must_be_repeated('idem_history_block', 'SELECT count(*) FROM idem_inbox');
must_be_repeated('idem_history_block', q{SELECT * FROM idem_inbox WHERE message_id = 'm' AND consumer = 'packed'});
must_be_repeated('idem_ring', q{SELECT idem_set_retention('30 days')});

# The C code takes its own snapshots, at every isolation level.
sql('CREATE TABLE ended ()');

# Starts each query once the previous one waits or has ended, and then commits the
# holder.  Returns the first query's output.
sub behind
{
	my ($holding, @queries) = @_;
	my $holder = $node->background_psql($database);
	my (@sessions, @outputs);

	$holder->query_safe("DELETE FROM ended; BEGIN; $holding");
	foreach my $i (keys @queries)
	{
		push @sessions, IPC::Run::start(
			[ 'psql', '-qXAt', '-c', $queries[$i], '-c', 'INSERT INTO ended DEFAULT VALUES', $database ], '>&', \$outputs[$i]);
		IdemTest::poll($node, "SELECT count(*) + (SELECT count(*) FROM ended) > $i FROM pg_locks WHERE NOT granted");
	}
	$holder->query_safe('COMMIT');
	$holder->quit;
	$_->finish foreach @sessions;
	return $outputs[0];
}

is(behind('LOCK idem_consumer', 'SELECT problem IS NULL FROM idem_load_problem()', rewrite('idem_consumer')),
	"t\n", 'the inbox is not reported as partly restored');
like(behind(rewrite('idem_outbox'), q{CALL idem_erase('sender', everything => true)}),
	qr/cannot erase unsent messages/, 'idem_erase() sees an unsent message');
is(behind(rewrite('idem_history_block'), q{CALL idem_forget_many('packed', '-infinity', dry_run => true)}),
	"1\n", 'idem_forget_many() sees a packed record');

is(behind('LOCK idem_manifest', q{SELECT idem_claim('m', 'packed')}, rewrite('idem_consumer')),
	"duplicate\n", "a session's first claim is not refused");

behind(rewrite('idem_history_segment'), q{DELETE FROM idem_consumer WHERE name = 'packed'});
is(sql(q{SELECT kind FROM idem_manifest WHERE name = 'packed'}),
	'removed', 'the number of a removed consumer stays reserved for its packed records');

$node->stop;
done_testing();
