# A second unique index on idem_record, which REINDEX CONCURRENTLY builds,
# and leaves behind when it is cancelled: sessions that race for the same
# messages while it is there are told claimed or duplicate, never 23505.
#
# Subject: table
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'max_connections = 40', 'deadlock_timeout = 5s' ]);

$node->safe_psql('postgres', q{
	CREATE TABLE effect (message_id text);
	CREATE FUNCTION process(id text) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		IF idem_claim(id, 'c') = 'claimed' THEN
			INSERT INTO effect VALUES (id);
		END IF;
	END $$;
	SELECT idem_register('c')});

# race ROUND: 16 sessions, ids out of 3,000.
sub race
{
	my ($round) = @_;
	my $script = "$PostgreSQL::Test::Utils::tmp_check/race.$round.sql";

	append_to_file($script,
		"\\set n random(1, 3000)\nSELECT process('$round.' || :n);\n");
	$node->command_ok(
		[ 'pgbench', '--no-vacuum', '--client' => 16, '--jobs' => 2,
			'--transactions' => 400, '--file' => $script, 'postgres' ],
		"$round: no error");
	is( $node->safe_psql('postgres', qq{
			SELECT count(*) > 2000, count(*) - count(DISTINCT message_id),
				   (SELECT count(*) FROM idem_inbox WHERE starts_with(message_id::text, '$round.')) - count(*)
			FROM effect WHERE starts_with(message_id, '$round.')}),
		't|0|0', "$round: each message once");
	return;
}

# It waits for a reader's snapshot when it has only to be declared valid.
my $reader = $node->background_psql('postgres');
my $reindex = $node->background_psql('postgres', on_error_stop => 0);
my $building = "FROM pg_stat_activity WHERE query LIKE 'REINDEX%' AND wait_event = 'virtualxid'";

$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idem_record');
$reindex->query_until(qr/started/, "\\echo started\nREINDEX TABLE CONCURRENTLY idem_record;\n");
IdemTest::poll($node, "SELECT count(*) = 1 $building");
race('built');
is($node->safe_psql('postgres', "SELECT pg_cancel_backend(pid) $building"),
	't', 'it is still being built, and is cancelled');
$reader->query_safe('COMMIT');
my $leftover = q{
	SELECT count(*), bool_and(indisunique AND indisready AND NOT indisvalid) FROM pg_index
	WHERE indexrelid::regclass::text ~ '^idem_record_pkey_cc'};
IdemTest::poll($node, "SELECT count(*) = 0 $building");
is($node->safe_psql('postgres', $leftover), '1|t', 'and left over');
race('leftover');

# The new index takes the old one's place, over and over.
my $turn = $node->background_psql('postgres', on_error_stop => 0);
$turn->query_until(qr/started/, join '', "\\echo started\n",
	map { "REINDEX TABLE CONCURRENTLY idem_record;\n" } 1 .. 20);
race('replaced');
$turn->quit;
$reindex->quit;
$reader->quit;
is($node->safe_psql('postgres', "$leftover AND NOT indisvalid"), '1|t', 'no other one is left over');

$node->stop;
done_testing();
