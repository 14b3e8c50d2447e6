# The portable edition and dumps: running the file again repairs a restore, and no routine
# action waits for a backup.
#
# Subject: portable
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => ['log_statement = none']);
my $script = IdemPortable::script();
my $dump = $node->basedir . '/inbox.dump';
my $open = q{SELECT count(*) FROM pg_proc
	WHERE pronamespace = 'public'::regnamespace AND has_function_privilege('public', oid, 'EXECUTE')
	  AND NOT (starts_with(proname, '_idem_setup_') AND NOT prosecdef)
	  AND proname NOT IN ('idem_fingerprint', 'idem_cloudevent_id', 'idem_short_id', 'idem_cause', 'idem_error_text', 'idem_body_text', 'idem_text')};

$node->safe_psql('postgres', "$script SELECT idem_claim('m', 'c'), idem_complete(); CREATE DATABASE copy");
$node->command_ok([ 'pg_dump', '-Fc', '--no-sync', '-f', $dump, 'postgres' ], 'dump');
$node->command_ok([ 'pg_restore', '--no-privileges', '-d', 'copy', $dump ], 'restore');
cmp_ok($node->safe_psql('copy', $open), '>', 0, 'the restore opens the functions to PUBLIC');

# A stranger's calls that affect all consumers, and their SQLSTATEs.
sub strangers_calls
{
	return join ' ', map { /ERROR:  (\w+)/ ? $1 : 'done' } IdemPortable::answers($node, 'copy',
		map { "BEGIN; SET LOCAL ROLE stranger; SELECT $_; ROLLBACK;" } 'idem_reset()', q{idem_age('1 year')},
		q{idem_set_retention('1 hour')}, 'idem_set_min_retention(NULL)', 'idem_use_citus()', q{idem_replay('c')}, q{idem_forget('m', 'c')});
}

$node->safe_psql('copy', 'CREATE ROLE stranger; CREATE ROLE tester');
is(strangers_calls(), '42501 ' x 6 . '42501', 'but a stranger can change nothing');
like(($node->psql('copy', 'SET ROLE tester; SELECT idem_reset()'))[2], qr/HINT: .* repeat its calls of idem_grant/, 'the error has a remedy');
is(($node->psql('copy', 'BEGIN; SELECT idem_reset(); ROLLBACK'))[2], '', 'which the owner does not need');
is(($node->psql('copy', q{BEGIN; SELECT idem_grant('tester', 'test'); SET ROLE tester; SELECT idem_reset(); ROLLBACK}))[2], '', 'and which works');
$node->safe_psql('copy', q{SELECT idem_grant('tester', 'application'), idem_grant('tester', 'test')});
is($node->safe_psql('copy', $open), '0', 'a grant closes them');
$node->safe_psql('postgres', 'DROP DATABASE copy; CREATE DATABASE copy');
$node->command_ok([ 'pg_restore', '--no-privileges', '-d', 'copy', $dump ], 'restore again');
is($node->safe_psql('copy', "$script $open"), '0', 'so does the file');
is($node->safe_psql('copy', "SELECT idem_claim('m', 'c')"), 'duplicate', 'and keeps the records');

$node->safe_psql('copy', "DROP VIEW idem_streams; COMMENT ON FUNCTION idem_claim IS NULL");
is( $node->safe_psql('copy', "$script SELECT count(*) FROM idem_streams;
		SELECT left(obj_description('idem_claim'::regproc, 'pg_proc'), 5)"),
	"0\ncore:", 'it also brings back views and comments that a restore left out');

# Returns the rows, then any SQLSTATE.  A wait for the backup would end in 55P03.
sub answer
{
	my ($sql) = @_;
	my (undef, $rows, $errors) = $node->psql('postgres', "\\set VERBOSITY sqlstate\nSET lock_timeout = '5s'; $sql");

	return join ' ', grep { /[^|]/ } split(/\n/, $rows), $errors =~ /ERROR:  (\w+)/g;
}

$node->safe_psql('postgres', 'CREATE ROLE app');
my $install = slurp_file(IdemPortable::path('clients/prelude.sql')) =~ s/\@target\@/NULL/r =~ s/\@script\@/$script/r;

# pg_dump has all its locks before it writes, and keeps them while the pipe is full.
open my $backup, '-|', 'pg_dump', $node->connstr('postgres') or die "cannot run pg_dump: $!";    ## no critic (RequireBriefOpen)
getc $backup;

is(answer($script), '', 'during a backup, the file runs again');
is(answer($install), '', "and so does the packages' install()");
is(answer("UPDATE idem_setting SET $_"), '', "SET $_")
  foreach "retention = '30 days'", "lease = '1 min'", "attention_after = '2 hours'", 'max_result = 100',
  'auto_register = false', "consumer_owner = 'app'", 'require_finish = false';
is(answer("SELECT idem_claim('open', 'c'), idem_claim_position('s', 1, 'c', after => -1)"), 'claimed|claimed', 'the guard is off');
is(answer("UPDATE idem_setting SET require_finish = true; SELECT idem_claim('refused', 'c')"), '2D000', 'and on again');
is(answer("SELECT idem_claim_position('s', 2, 'c')"), '2D000', 'also for streams');
is(answer("UPDATE idem_setting SET require_finish = false; DELETE FROM idem_setting; SELECT idem_claim('refused', 'c')"),
	'2D000', 'the settings return to their defaults');
is(answer("SELECT idem_set_retention('10 days'); SELECT require_finish FROM idem_setting"),
	't', 'which a new row of settings has too');
is(answer($_->[0]), $_->[1] // '', $_->[0])
  foreach [ "SELECT idem_set_retention('20 days')" ], [ "SELECT idem_grant('app', 'consumer'), idem_grant('app', 'backup')" ],
  [ "SELECT idem_register('other', owner => 'app'), idem_set_schedule('other', '1 s')" ], [ "CALL idem_unregister('other')" ],
  [ "SELECT idem_maintain()", 'expired' ], [ "SELECT count(*) > 0 FROM idem_health()", 't' ],
  [ "SELECT idem_replay('c')", '0' ], [ "CALL idem_forget_many('c', message_ids => '{open}'::text[])", '1' ],
  [ "CALL idem_erase('c', everything => true)" ], [ "SELECT idem_age('1 day'), idem_reset()" ];

is( answer(q{SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND relation = 'idem_record'::regclass}),
	'1', 'the backup has held its locks throughout');
my @rest = <$backup>;
ok(close $backup, 'and succeeds');

$node->stop;
done_testing();
