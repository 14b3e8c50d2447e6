# Fills databases with the release built in $RELEASE_DIR, then brings them to
# this build in place and by dump.  Run by test/update/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

my $here = $FindBin::RealBin;
my $early = $ENV{RELEASE_LAYOUT} eq 'early';
my $update = 'ALTER EXTENSION idem_inbox UPDATE';
my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"),
		'idem_inbox.worker = off', 'autovacuum = off', 'wal_level = logical',
		q{search_path = '"My Inbox", public'} ]);

# Each database is named for the last maintenance step that the release took.
my %schemas = (sealed => 'public', opened => 'My Inbox');

sub run_script
{
	my ($database, $file, %variables) = @_;
	my $preamble = join '', map { "\\set $_ '$variables{$_}'\n" } keys %variables;

	return $node->safe_psql($database, $preamble . slurp_file("$here/$file"));
}

sub maintain_until
{
	my ($database, $step) = @_;

	foreach (1 .. 100)
	{
		return if IdemTest::take_step($node, $database) eq $step;
	}
	die "$database: maintenance never reported \"$step\"\n";
}

sub dump_of
{
	my ($database, @options) = @_;

	IPC::Run::run([ 'pg_dump', @options, $node->connstr($database) ], '>' => \my $dump)
	  or die "could not dump $database\n";
	return $dump;
}

sub restore
{
	my ($database, $dump) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	is(($node->psql($database, $dump, on_error_stop => 0))[2], '', "$database: no errors");
	return;
}

sub with_current_signatures
{
	my ($dump) = @_;
	my $filter = IdemTest::script_directory($node) . '/idem_inbox_early_dump.sed';

	IPC::Run::run([ 'sed', '-E', '-f', $filter ], \$dump, \my $filtered)
	  or die "could not run $filter\n";
	return $filtered;
}

# As the application, reads the views, delivers new and recorded messages, and
# rolls back.
sub check_redelivery
{
	my ($database, $name) = @_;

	return is($node->safe_psql($database, q{
			BEGIN;
			SET LOCAL ROLE app;
			SELECT * FROM idem_attention, idem_generation, idem_stats, idem_failing \g /dev/null
			SELECT idem_claim(message_id::text, consumer), count(*)
			FROM idem_inbox WHERE consumer = 'ledger' GROUP BY 1 ORDER BY 1;
			SELECT idem_claim('new', 'ledger'), idem_claim('first-paid', 'ledger', 'different'),
				   idem_complete('first-stalled', 'ledger', attempt => 2);
			ROLLBACK}),
		"duplicate|202\nin_progress|2\nneeds_reconciliation|2\nclaimed|mismatch|t",
		"$database: redelivery $name");
}

my (%contents, %dumps);
$node->safe_psql('postgres', q{
	CREATE ROLE app; CREATE ROLE delegate; CREATE ROLE admin SUPERUSER;
	CREATE EXTENSION idem_inbox});
my $release_version = $node->safe_psql('postgres', 'SELECT idem_version()');
my $tables = q{
	SELECT relname FROM pg_extension, pg_class c
	WHERE extname = 'idem_inbox' AND c.oid = ANY (extconfig)};
my %released_tables = map { $_ => 1 } split /\n/, $node->safe_psql('postgres', $tables);
foreach my $database (sort keys %schemas)
{
	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database,
		qq{CREATE SCHEMA IF NOT EXISTS "$schemas{$database}"; CREATE EXTENSION idem_inbox});
	run_script($database, 'fill.sql', round => 'first');
	maintain_until($database, $database);
	run_script($database, 'fill.sql', round => 'second');
	$node->safe_psql($database, q{
		SELECT idem_claim_position('orders', 7, 'ledger');
		SELECT idem_dead_position('orders', 8, 'ledger', 'unreadable', '{"order": 8}')})
	  if $released_tables{idem_stream};
	run_script($database, 'application.sql', schema => $schemas{$database});
	$contents{$database} = run_script($database, 'contents.sql');
	$dumps{$database} = dump_of($database, $database eq 'opened' ? '--quote-all-identifiers' : ());
}

$node->append_conf('postgresql.conf', slurp_file($ENV{TEMP_CONFIG}));
$node->restart;
isnt($node->safe_psql('postgres', 'SELECT idem_version()'), $release_version,
	'the library was replaced');

if ($early)
{
	like(($node->psql('sealed', "SELECT $_"))[2], qr/HINT: .*$update/, "$_ asks for the update")
	  foreach q{idem_claim('new', 'ledger')}, q{idem_begin('new', 'ledger')},
	  q{idem_register('new')}, 'idem_maintain()', '* FROM idem_failing';

	is($node->safe_psql('sealed', qq{
			BEGIN; $update; CREATE EXTENSION idem_inbox_compat;
			SET ROLE app; SET search_path = idem_compat, public;
			SELECT idem_begin('first-paid', 'ledger'); ROLLBACK}),
		'duplicate', 'the wrappers can be created in the transaction of the update');

	# The update cannot adapt these, and must not drop them.
	foreach my $object ([ 'MATERIALIZED VIEW', 'mine AS TABLE idem_inbox' ],
		[ 'FUNCTION', q{mine() RETURNS text RETURN idem_begin('m', 'c')::text} ])
	{
		like(($node->psql('sealed', "BEGIN; CREATE @$object; $update"))[2],
			qr/DETAIL: .* mine\b.*\nHINT: +Drop these objects/,
			"the update names a dependent $object->[0]");
	}
}
else
{
	$node->safe_psql('postgres', 'CREATE DATABASE not_updated TEMPLATE sealed');
	IdemTest::same_lines(run_script('not_updated', 'contents.sql'), $contents{sealed},
		'contents before the update');
	check_redelivery('not_updated', 'before the update');
	maintain_until('not_updated', 'emptied') foreach 1 .. 2;
	check_redelivery('not_updated', 'after two rotations');
}

my ($status, undef, $messages) = $node->psql('postgres', $update);
is($status, 0, 'the update succeeds');
like($messages, $early ? qr/WARNING: .*CREATE EXTENSION idem_inbox_compat/s : qr/\A\z/,
	'only the early layout gets a warning');
$node->safe_psql('postgres', 'CREATE DATABASE fresh');
$node->safe_psql('fresh', 'CREATE EXTENSION idem_inbox');
IdemTest::same_lines(run_script('postgres', 'catalog.sql'),
	run_script('fresh', 'catalog.sql'),
	'the catalog matches a fresh installation');

foreach my $source (sort keys %schemas)
{
	# Another superuser than the one who installed the extension.
	$node->safe_psql($source, "SET ROLE admin; $update");
	is($node->safe_psql($source, 'SELECT tablename FROM pg_publication_tables ORDER BY 1'),
		"idem_consumer\nidem_ring", "$source: published tables stay published");
	restore("${source}_restored", $early ? with_current_signatures($dumps{$source}) : $dumps{$source});
	restore("${source}_updated_restored", dump_of($source));

	foreach my $database ($source, "${source}_restored", "${source}_updated_restored")
	{
		my $got = run_script($database, 'contents.sql');

		# The role could read every table, so the update lets it read the new ones.
		if ($database ne "${source}_restored")
		{
			ok($got =~ s{^\($_,app=r/\w+\)\n}{}m, "$database: app can read $_")
			  foreach grep { !$released_tables{$_} } split /\n/, $node->safe_psql('fresh', $tables);
		}
		IdemTest::same_lines($got, $contents{$source},
			"$database: records, policies, grants and dependent objects");
		check_redelivery($database, 'at once');
		is($node->safe_psql($database, q{SET ROLE app; SELECT idem_position('orders', 'ledger')}),
			8, "$database: stream positions")
		  if $released_tables{idem_stream};
		maintain_until($database, 'emptied') foreach 1 .. 2;
		check_redelivery($database, 'after two rotations');
		is($node->safe_psql($database, q{SELECT count(*) FROM idem_inbox WHERE consumer = 'mailer'}),
			0, "$database: records with the default retention expire");
	}
}

$node->stop;
done_testing();
