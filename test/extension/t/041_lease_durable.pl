# The commit of a take-over is synchronous, whatever the session says: its
# number, once given away, is never given to somebody else.
#
# Subject: attempt
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

# The WAL writer would write asynchronous commits soon after them, the
# background writer their pages, and hide what a commit itself does.
my $node = IdemTest::new_node('main',
	init => { allows_streaming => 1 },
	conf => [
		'wal_writer_delay = 10s', 'wal_writer_flush_after = 1GB',
		'bgwriter_lru_maxpages = 0' ]);

sub attempt
{
	return $node->safe_psql('postgres',
		"SELECT attempt FROM idem_status('$_[0]', 'mail.confirm')");
}

# The server stops without a word right after the commit.
$node->safe_psql(
	'postgres', q{
	SELECT idem_begin('m-1', 'mail.confirm'), idem_begin('m-2', 'mail.confirm'),
		   idem_begin('m-3', 'mail.confirm');
	CHECKPOINT;
	SET synchronous_commit = off;
	SELECT idem_takeover('m-1', 'mail.confirm');
	BEGIN;
	SAVEPOINT s;
	SELECT idem_takeover('m-2', 'mail.confirm', '1 hour');
	RELEASE SAVEPOINT s;
	COMMIT});
$node->stop('immediate');
$node->start;
is(attempt('m-1'), '2', 'a take-over survives a crash');
is(attempt('m-2'), '2', 'one in a transaction block, too');

# That this was no luck: the same crash loses what was committed without.
$node->safe_psql(
	'postgres', q{
	CHECKPOINT;
	SET synchronous_commit = off;
	UPDATE idem_record SET attempt = 9 WHERE message_id = 'm-3'});
$node->stop('immediate');
$node->start;
is(attempt('m-3'), '1', 'an asynchronous commit does not');

# Who lost, or found nothing to take over, has nothing to wait for.
my $flushed = $node->safe_psql(
	'postgres', q{
	SET synchronous_commit = off;
	SELECT idem_takeover('m-2', 'mail.confirm') IS NULL,
		   idem_takeover('m-9', 'mail.confirm') IS NULL});
is($flushed, 't|t', 'nothing to take over');

IdemTest::await_no_standby($node);
IdemTest::check_waits_for_standby($node, 'local',
	"SELECT idem_takeover('m-3', 'mail.confirm')", '2')->quit;
is( $node->safe_psql(
		'postgres', q{
	SET synchronous_commit = local;
	SELECT idem_takeover('m-2', 'mail.confirm') IS NULL}),
	't', 'an answer does not');
is( $node->safe_psql('postgres', q{BEGIN; SELECT idem_claim('m-2', 'mail.confirm', max_wait => '200ms'); ROLLBACK}),
	'in_progress', 'nor does a copy of the unfinished message');

$node->stop;
done_testing();
