# Fills the portable edition of the release in $RELEASE_DIR, then runs today's
# file over it, in place and after a restore.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemPortable;
use IdemRelease qw(dump_of);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $released = slurp_file("$ENV{RELEASE_DIR}/src/portable/idem_inbox.sql");

# Before 3.0, the record of an open letter was called completed.
my $contents = q{
	SELECT fact FROM (
		SELECT (consumer, message_id, replace(state, 'stored', 'completed'), received_at, completed_at, attempt,
				lease_until, fingerprint, result)::text FROM idem_inbox
		UNION ALL SELECT (consumer_id, name, retention, lease, owner, renew)::text FROM idem_consumer
		UNION ALL SELECT (reason, message_id, consumer, since, error, payload)::text FROM idem_attention
		UNION ALL SELECT (resolved_at, consumer, message_id, action)::text FROM idem_resolution
		UNION ALL SELECT (stream, consumer, stream_position, updated_at)::text FROM idem_streams
		UNION ALL SELECT (retention, lease)::text FROM idem_setting
		UNION ALL SELECT (message_id, consumer, was_seen())::text FROM paid) facts(fact)
	ORDER BY fact COLLATE "C"};

sub install
{
	my ($database, $script) = @_;

	$node->safe_psql($database, "SET ROLE installer; $script");
	return;
}

sub create_database
{
	my ($database) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER installer");
	return;
}

sub copy
{
	my ($from, $to) = @_;

	create_database($to);
	$node->safe_psql($to, dump_of($node, $from));
	return;
}

$node->safe_psql('postgres', 'CREATE ROLE installer; CREATE ROLE app; CREATE ROLE newcomer');
create_database($_) foreach qw(fresh empty filled);
install('fresh', IdemPortable::script());
install('empty', $_) foreach $released, IdemPortable::script();
IdemTest::same_lines((map { dump_of($node, $_, '--schema-only') =~ s/^(--|\\).*//gmr } qw(empty fresh)),
	'the catalog matches a fresh installation');

install('filled', $released);
$node->safe_psql('filled', "\\set round first\n" . slurp_file("$FindBin::RealBin/fill.sql") . q{
	SELECT idem_claim_position('orders', n, 'ledger') FROM generate_series(0, 7) n;
	SELECT idem_dead('poison', 'ledger', 'unreadable', '{"order": 1}');
	UPDATE idem_setting SET retention = '30 days';
	GRANT EXECUTE ON FUNCTION idem_claim, idem_complete, idem_claim_position TO app;
	GRANT SELECT ON idem_inbox TO app;
	CREATE VIEW paid AS SELECT * FROM idem_inbox WHERE message_id = 'first-paid';
	CREATE FUNCTION was_seen() RETURNS bool RETURN idem_seen('first-paid'::text, 'ledger')});
my $before = $node->safe_psql('filled', $contents);

copy('filled', $_) foreach qw(restored exported);
install($_, IdemPortable::script()) foreach qw(filled restored);
copy('filled', 'updated_restored');

# The inbox is moved without an update, so its export lacks what later versions have added.
my $decisions = 'SELECT resolved_at, consumer, message_id, action, changed, role FROM idem_resolution ORDER BY 1';
my $decided = $node->safe_psql('exported', $decisions);
install('exported', join "\n", 'RESET ROLE; DROP VIEW paid; DROP FUNCTION was_seen; SET ROLE installer;',
	(map { slurp_file(IdemPortable::path("portable/$_.sql")) } qw(export uninstall)),
	IdemPortable::script(), slurp_file(IdemPortable::path('portable/import.sql')));
is($node->safe_psql('exported', $decisions), $decided, 'its export is imported with its decisions');

foreach my $database (qw(filled restored updated_restored))
{
	is($node->safe_psql($database, $contents), $before,
		"$database: records, positions, dead letters, policies and dependent objects");
	is( $node->safe_psql($database, q{
			BEGIN;
			SET LOCAL ROLE app;
			SELECT idem_claim(message_id::text, consumer), count(*)
			FROM idem_inbox WHERE consumer = 'ledger' GROUP BY 1 ORDER BY 1;
			SELECT idem_claim('new', 'ledger'), idem_claim('first-paid', 'ledger', 'different'),
				   idem_complete('first-stalled', 'ledger', attempt => 2),
				   idem_claim_position('orders', 7, 'ledger'), idem_claim_position('orders', 8, 'ledger');
			ROLLBACK}),
		"duplicate|102\nin_progress|1\nneeds_reconciliation|1\nclaimed|mismatch|t|duplicate|claimed",
		"$database: redelivery with the old grants");
	is( $node->safe_psql($database, q{
			SET ROLE installer;
			SELECT FROM idem_grant('newcomer', 'application') \g /dev/null
			SET ROLE newcomer;
			SELECT idem_claim('first-paid', 'ledger')}),
		'duplicate', "$database: a role of the kind application acts for the old consumers");
}

$node->stop;
done_testing();
