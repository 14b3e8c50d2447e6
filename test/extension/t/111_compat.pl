# Calls and settings of the early 1.0 release, with and without idem_inbox_compat.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => [ q{search_path = '"My Inbox"'}, 'idem_inbox.worker = off',
		'idem_inbox.max_failing = 10001' ]);

# The output of SQL run as a role, followed by any error.
sub run_as
{
	my ($role, $sql, $database) = @_;
	my $path = $role eq 'early' ? 'idem_compat, ' : '';
	my (undef, $output, $error) = $node->psql($database // 'postgres',
		qq{SET ROLE $role; SET search_path = $path"My Inbox"; $sql});

	return $output . $error;
}

$node->safe_psql('postgres', q{
	CREATE SCHEMA "My Inbox";
	CREATE EXTENSION idem_inbox VERSION '1.0';
	CREATE ROLE app;
	CREATE ROLE early IN ROLE app;
	CREATE ROLE reader;
	GRANT USAGE ON SCHEMA "My Inbox" TO app, reader;
	GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA "My Inbox" TO app;
	GRANT SELECT ON idem_inbox TO app, reader;
	SELECT idem_register('c', owner => 'app')});
like(run_as('NONE', 'CREATE EXTENSION idem_inbox_compat'),
	qr/HINT: +Run ALTER EXTENSION idem_inbox UPDATE/, 'the update comes first');
$node->safe_psql('postgres', 'ALTER EXTENSION idem_inbox UPDATE');
like(run_as('NONE', 'BEGIN; CREATE SCHEMA idem_compat AUTHORIZATION app; CREATE EXTENSION idem_inbox_compat'),
	qr/schema "idem_compat" already exists/, "another role's schema is not adopted");

is(run_as('NONE', 'SELECT bool_and("table" = relation) FROM idem_generation'),
	't', 'idem_generation has both column names');
is(run_as('NONE', 'SHOW idem_inbox.max_failing'), 10_001, 'max_failing may exceed 10000');
my $claim = q{SET idem_inbox.require_complete = on; BEGIN; SELECT idem_claim(gen_random_uuid()::text, 'c')};
like(run_as('app', "$claim; COMMIT"), qr/did not complete 1 claim/, 'require_complete is enforced');

$node->safe_psql('postgres', 'CREATE EXTENSION idem_inbox_compat');
foreach my $arguments ('', q{'{}'}, q{'{}'::jsonb}, q{result => '{}'}, 'NULL')
{
	is(run_as('early', "$claim; SELECT idem_complete($arguments); COMMIT"),
		"claimed\n1", "idem_complete($arguments) returns a count");
}
is(run_as('app', "$claim; SELECT idem_complete(), idem_begin('current', 'c'); COMMIT"),
	"claimed\nt|(claimed,1)", 'other roles keep the current results');

my $records = q{
	SELECT (SELECT count(*) FROM idem_status('m', 'c')), count(*)
	FROM idem_inbox WHERE message_id = 'm'};
is(run_as('early', qq{
		SELECT idem_begin('m'::varchar, 'c'), idem_takeover('m', 'c'),
			   idem_begin('m', 'c'), idem_abandon('m', 'c', 2); $records}),
	"claimed|2|needs_reconciliation|t\n0|0", 'an abandoned attempt leaves no visible record');
is(run_as('app', $records), '1|1', 'except to other roles');
is(run_as('early', qq{SELECT idem_begin('m', 'c'), idem_complete('m', 'c', attempt => 1); $records}),
	"claimed|t\n1|1", 'attempt numbers restart at 1');

like(run_as('reader', "SELECT idem_compat.$_"), qr/permission denied for function/,
	"$_ needs a grant")
  foreach q{idem_begin('m', 'c')}, q{idem_status('m', 'c')}, 'idem_complete()', q{idem_complete('1')};

$node->safe_psql('postgres', 'SELECT idem_pack()');
my ($dump) = run_command([ 'pg_dump', $node->connstr('postgres') ]);
$node->safe_psql('postgres', 'CREATE DATABASE restored');
$node->safe_psql('restored', $dump);
is(run_as('early', q{SELECT idem_begin('m', 'c')}, 'restored'),
	'duplicate', 'the wrappers and their grants survive a dump');

$node->safe_psql('postgres', 'DROP EXTENSION idem_inbox_compat');
is(run_as('early', q{SELECT idem_begin('m', 'c')}), '(duplicate,)', 'dropping them keeps the records');

$node->stop;
done_testing();
