# Other people's maintenance between two calls of a session that has cached all
# there is: every relation of the extension, every command that PostgreSQL
# allows on it, then every function, with the right answers.
#
# Subject: maintenance table
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1,
	conf => [ 'idem_inbox.worker = off', 'autovacuum = off',
		'allow_in_place_tablespaces = on' ]);

$node->safe_psql('postgres', q{
	CREATE TABLESPACE elsewhere LOCATION '';
	CREATE ROLE somebody SUPERUSER;
	SELECT idem_register('m', retention => '90 days');
	SELECT idem_claim('kept', 'm');
	SELECT idem_pack(), idem_age('30 days'), idem_maintain();
	SELECT idem_claim('old', 'm');
	SELECT idem_begin('half', 'm', lease => '0')});
is($node->safe_psql('postgres', 'SELECT idem_pack(); SELECT sum(records) FROM idem_segments'),
	"1\n2", 'two records are packed, one of which is kept longer');

# Every function once, in order; $1 makes the ids new ones.  Those that register a
# consumer come apart: they make every session look at the catalogs again, which
# would hide what it has missed.
my $round = q{
	SELECT concat_ws(' ',
		idem_claim($1 || 'a', 'm'), idem_claim($1 || 'a', 'm'),
		idem_claim('old', 'm', max_wait => '0'), idem_claim('kept', 'm'), (idem_begin('half', 'm')).outcome,
		idem_claim($1 || 'b', 'm', fingerprint => 'x'),
		idem_claim($1 || 'b', 'm', fingerprint => 'y'),
		(SELECT string_agg(outcome::text, ' ') FROM idem_claim_many(ARRAY[$1 || 'c', $1 || 'd', $1 || 'a'], 'm')),
		(idem_begin($1 || 'e', 'm', lease => '0')).outcome,
		idem_extend($1 || 'e', 'm', '0', attempt => 1) IS NOT NULL,
		idem_takeover($1 || 'e', 'm', lease => '0')),
	concat_ws(' ',
		(SELECT count(*) FROM idem_takeover_next('m', 10, lease => '0')),
		idem_complete($1 || 'e', 'm', '1', attempt => 3),
		idem_result($1 || 'e', 'm'), idem_seen('old', 'm'),
		(SELECT state FROM idem_status($1 || 'e', 'm')),
		(idem_begin($1 || 'f', 'm')).outcome, idem_abandon($1 || 'f', 'm'),
		idem_import($1 || 'g', 'm'), idem_import('old', 'm'),
		idem_settle($1 || 'b', 'm', 'mismatch 79', 'dismiss'), idem_forget($1 || 'a', 'm'),
		idem_sent(ARRAY[idem_send('d', '', NULL, $1 || 'c', 'm')]),
		(SELECT count(*) FROM idem_unsent_ready('old', 'm'), idem_unsent_take('m')),
		idem_finish('2'::jsonb), idem_result($1 || 'c', 'm'),
		(SELECT count(*) FROM idem_claims()), idem_maintain() IS NOT NULL,
		(SELECT state FROM idem_inbox WHERE message_id = 'old'),
		(SELECT count(*) FROM idem_generation), (SELECT count(*) FROM idem_attention),
		(SELECT count(*) > 0 FROM idem_stats), (SELECT count(*) FROM idem_failing WHERE message_id = 'old'))};
my $answers = 'claimed duplicate duplicate duplicate needs_reconciliation claimed mismatch'
  . ' claimed claimed duplicate claimed t 2'
  . '|2 t 1 t completed claimed t t f t t 1 0 3 2 6 t completed 2 1 t 0';

# One that has been there from the beginning, with prepared statements, and one
# that is in the middle of a transaction.
my @sessions = map { $node->background_psql('postgres', on_error_stop => 0) } 1 .. 2;
my $rounds = 0;

sub call_everything
{
	my ($session) = @_;

	$rounds++;
	return $session->query_safe("EXECUTE everything('r$rounds.')");
}

foreach my $session (@sessions)
{
	$session->query_safe("PREPARE everything(text) AS $round");
	is(call_everything($session), $answers, 'before');
}

# try COMMAND: in a third session, while the second is in a transaction.
sub try
{
	my ($command) = @_;
	my ($rc, $out, $err);
	my @got;

	$sessions[1]->query_safe('BEGIN; SELECT 1');
	($rc, $out, $err) = $node->psql('postgres', $command);
	push @got, call_everything($_) foreach @sessions;
	$sessions[1]->query_safe('COMMIT');
	push @got, call_everything($sessions[1]);
	is("$err@got", "$answers $answers $answers", $command);
	return;
}

my @tables = split /\n/, $node->safe_psql('postgres', q{
	SELECT c.relname FROM pg_class c
	JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e'
	WHERE c.relkind = 'r' ORDER BY 1});
is("@tables",
	'idem_consumer idem_generation_1 idem_generation_2 idem_generation_3 idem_history_block idem_history_filter idem_history_segment idem_kept idem_letter idem_manifest idem_outbox idem_quarantine idem_record idem_resolution idem_ring idem_stream idem_wakeup',
	'the tables');

# One stands for the tables of older versions.
foreach my $table (grep { !/_[23]$|_kept/ } @tables)
{
	my @indexes = split /\n/, $node->safe_psql('postgres',
		"SELECT indexrelid::regclass FROM pg_index WHERE indrelid = '$table'::regclass ORDER BY 1");
	my ($key) = grep { /_pkey$/ } @indexes;

	try("REINDEX TABLE CONCURRENTLY $table");
	try("REINDEX TABLE $table");
	foreach my $index (@indexes)
	{
		try("REINDEX INDEX CONCURRENTLY $index");
		try("REINDEX INDEX $index");
		try("ALTER INDEX $index SET TABLESPACE elsewhere");
	}
	try("VACUUM FULL $table");
	try("CLUSTER $table USING $key") if $key;
	try("ALTER TABLE $table SET TABLESPACE elsewhere");
	try("ALTER TABLE $table SET LOGGED");
	try("ALTER TABLE $table SET (fillfactor = 90)");
	try("ALTER TABLE $table OWNER TO somebody");
	try("VACUUM (FREEZE, ANALYZE) $table");
	try("SELECT idem_pack()") if $table =~ /history|record/;
	try("TRUNCATE $table")
	  if $node->safe_psql('postgres', "SELECT count(*) FROM $table") eq '0';
}
try('REINDEX SCHEMA CONCURRENTLY public');

# Those that register a consumer
foreach my $command ('REINDEX TABLE CONCURRENTLY idem_consumer',
	'VACUUM FULL idem_consumer', 'CLUSTER idem_consumer USING idem_consumer_name_key')
{
	my $call = "SELECT concat_ws(' ', idem_claim('first', '%s'), idem_register('%s', lease => '1 min'))";

	$node->safe_psql('postgres', $command);
	is( $sessions[0]->query_safe(sprintf $call, $command, $command),
		'claimed ', "a new consumer after $command");
}
try('ALTER SEQUENCE idem_departures OWNER TO somebody');
try('ALTER SEQUENCE idem_departures SET LOGGED');
try('ALTER ROLE somebody RENAME TO nobody');

# Maintenance goes on, too.
$sessions[0]->query_safe($_)
  foreach ("SELECT idem_claim('brief', 'other')", "SELECT idem_pack(), idem_age('30 days')",
	'VACUUM FULL idem_ring');
is($sessions[0]->query_safe("SELECT idem_maintain(), idem_seen('brief', 'other')"),
	'expired|f', 'a packed record expires');
is( $sessions[1]->query_safe(q{
		SELECT idem_claim('old', 'm'), idem_claim('r1.c', 'm'), idem_claim('r3.d', 'm'), (idem_status('half', 'm')).attempt > 1}),
	'duplicate|duplicate|duplicate|t', 'and what is kept longer is there');
$_->quit foreach @sessions;

# A new extension in place of the old one
my $session = $node->background_psql('postgres');
$session->query_safe("SELECT idem_claim('m-1', 'm'), idem_claim('m-1', 'm', fingerprint => 'x')");
$node->safe_psql('postgres', 'DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox');
is( $session->query_safe(q{
		SELECT idem_claim('m-1', 'm', fingerprint => 'a'), idem_claim('m-1', 'm', fingerprint => 'b'),
			   idem_settle('m-1', 'm', 'mismatch 62', 'dismiss'), idem_maintain()}),
	'claimed|mismatch|t|nothing', 'a new extension in the same session');
$session->quit;

$node->stop;
done_testing();
