# The scheduled check of docs/operations/monitoring.md finds a damaged block before anything else does.
#
# Subject: health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemLoadTest qw(pass_days_sql);
use IdemMigration qw(start_server create_database try_as as shell_as);
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = start_server(conf => [ 'autovacuum = off', "search_path = 'public, inbox'" ]);
my $fill = q{SELECT idem_import(md5(i::text), 'billing') FROM generate_series(1, 800) i;};
my $redeliver = q{
	\set VERBOSITY sqlstate
	BEGIN;
	SELECT DISTINCT idem_claim(md5(i::text), 'billing')::text FROM generate_series(1, 800) i ORDER BY 1;
	ROLLBACK};

sub findings
{
	my ($succeeded, $output) = shell_as('app', '.', example('docs/operations/monitoring.md', 'check'));

	die $output unless $succeeded;
	return $output;
}

create_database('damaged');
as('app', "$fill SELECT idem_pack(); SELECT idem_maintain()");
is(findings(), '', 'the check of an intact inbox prints nothing');

as('administrator', q{
	UPDATE idem_history_block SET data = set_byte(data, 100, 255 - get_byte(data, 100))
	WHERE last_hash = (SELECT min(last_hash) FROM idem_history_block);
	SELECT idem_maintain()});
is(as('app', q{SELECT * FROM idem_health() WHERE status <> 'ok'}), '', 'maintenance and idem_health() miss a damaged block');
like(findings(), qr/has a damaged row/, 'the check reports it');
like((try_as('app', $redeliver))[2], qr/XX001/, 'a copy of one of its messages fails');
as('administrator', slurp_file(IdemPortable::path('test/support/maintain.sql')));
like((try_as('administrator', q{BEGIN; CALL test.advance_clock('20 days');} . 'SELECT idem_maintain();' x 4))[2],
	qr/ERROR: .*damaged/, 'maintenance fails when the block expires');
as('administrator', 'SELECT idem_accept_load()');
is(findings(), '', 'accepting the loss ends the report');
is(as('app', $redeliver), "claimed\nduplicate", "and keeps the other blocks' records");

# This transaction keeps the snapshot and the locks of a check that is still running.
create_database('busy');
as('app', $fill);
my $check = $node->background_psql('busy');
$check->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idem_check()');
is(as('app', 'SELECT idem_pack()'), 800, 'packing goes on during a check');
as('administrator', pass_days_sql(20));
is(as('app', $redeliver), 'claimed', 'so do expiry and claims');
like((try_as('administrator', 'VACUUM VERBOSE idem_record'))[2], qr/\b800 are dead but not yet removable/,
	'but the packed rows stay in idem_record');
$check->quit;

$node->stop;
done_testing();
