# Fills databases with the release built in $RELEASE_DIR, then brings them to
# this build in place, by dump and by subscription.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemLoadTest qw(drain_sql pass_days_sql);
use IdemRelease qw(dump_of is_served first_position release_before switch_to_this_build without_old_parts);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $here = $FindBin::RealBin;
my $early = $ENV{RELEASE_LAYOUT} eq 'early';
my $packed = $ENV{RELEASE_LAYOUT} =~ /packed/;
my $update = 'ALTER EXTENSION idem_inbox UPDATE';
my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"),
		'idem_inbox.worker = off', 'autovacuum = off', 'wal_level = logical',
		'max_wal_senders = 10', 'max_prepared_transactions = 2',
		q{search_path = '"My Inbox", public'} ]);
my $subscriber = IdemTest::new_node('subscriber', extension => 0,
	conf => [ 'autovacuum = off', 'wal_retrieve_retry_interval = 50ms', q{search_path = '"My Inbox", public'} ]);

# Each database is named for the last maintenance step that the release took.  A
# release that packs instead leaves them with no segment, one, and an aged one.
my %schemas = (sealed => 'public', opened => 'My Inbox', emptied => 'public');
my %packing = (sealed => '', opened => 'SELECT idem_pack()', emptied => pass_days_sql(0.5));
my @successors = qw(fail retry_next claim_retry replay settle send_text unsent_ready unsent_take
  unsent_fail receive retry_take postpone set_schedule correct settle_cause backlog causes
  health_retries health_citus load_warning failing_consumers undo_dismissal dismissals dismiss_line
  claim_in_order set_key lines keyed_letters get_retention ordering_keys enqueue enqueue_text
  unsent_lease unsent_renew unsent_release unsent_report unsent_age has_due deliver done defer take
  set_min_retention);
my $records = q{
	SELECT consumer, message_id, state, received_at, completed_at, attempt, lease_until, fingerprint, result
	FROM idem_inbox;};

sub run_script
{
	my ($database, $file, %variables) = @_;
	my $preamble = join '', map { "\\set $_ '$variables{$_}'\n" } keys %variables;

	return $node->safe_psql($database, $preamble . slurp_file("$here/$file"));
}

# Turns the release's ring.
sub maintain_until
{
	my ($database, $step) = @_;

	foreach (1 .. 100)
	{
		return if $step eq $node->safe_psql($database, q{
			UPDATE idem_ring
			SET current_age = '100 years',
				previous_age = CASE WHEN previous_sealed THEN '100 years'::interval ELSE '0' END;
			SELECT idem_maintain()});
	}
	die "$database: maintenance never reported \"$step\"\n";
}

sub restore
{
	my ($database, $dump) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	is(($node->psql($database, $dump, on_error_stop => 0))[2],
		'', "$database: no errors");
	return;
}

# As the application, reads the views, delivers new and recorded messages, and
# rolls back.
sub check_redelivery
{
	my ($database, $name) = @_;

	return is($node->safe_psql($database, q{
			BEGIN;
			SET LOCAL ROLE app;
			TABLE idem_attention \g /dev/null
			TABLE idem_generation \g /dev/null
			TABLE idem_stats \g /dev/null
			TABLE idem_failing \g /dev/null
			SELECT idem_claim(message_id::text, consumer), count(*)
			FROM idem_inbox WHERE consumer = 'ledger' GROUP BY 1 ORDER BY 1;
			SELECT idem_claim('new', 'ledger'), idem_claim('first-paid', 'ledger', 'different'),
				   idem_complete('first-stalled', 'ledger', attempt => 2);
			ROLLBACK}),
		"duplicate|202\nin_progress|2\nneeds_reconciliation|2\nclaimed|mismatch|t",
		"$database: redelivery $name");
}

# The release's decisions are there, and new ones have the column that version 1.9 added.
sub check_decisions
{
	my ($server, $database) = @_;

	return is($server->safe_psql($database, q{
			BEGIN;
			SELECT count(*) > 0 FROM idem_resolution WHERE message_id = 'second-paid';
			SELECT idem_settle(idem_enqueue('ledger', 'pay', '', '{"$idem_send": {"idempotency_key": "k"}}'),
							   'ledger', 'unsent', 'discard');
			SELECT entry FROM idem_resolution WHERE resolved_at >= now() ORDER BY 1;
			ROLLBACK}),
		"t\nt\neffect\nunsent", "$database: the audit log");
}

sub check_draining
{
	my ($server, $database, $expected) = @_;

	is($server->safe_psql($database, drain_sql() . 'SELECT * FROM idem_check()'),
		'drained', "$database: the old tables are emptied");
	return IdemTest::same_lines($server->safe_psql($database, $records), $expected,
		"$database: no record is lost, changed or doubled");
}

my $publisher = $node->connstr;
my (%contents, %dumps, %records);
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
	$node->safe_psql($database,
		'CREATE PUBLICATION move FOR TABLE ' . join ', ', grep { !/_seq$|departures/ } keys %released_tables);
	$subscriber->safe_psql('postgres', "CREATE DATABASE ${database}_subscribed");
	$subscriber->safe_psql("${database}_subscribed", qq{
		CREATE SCHEMA IF NOT EXISTS "$schemas{$database}";
		CREATE EXTENSION idem_inbox;
		CREATE SUBSCRIPTION move CONNECTION '$publisher dbname=$database' PUBLICATION move});
	$subscriber->wait_for_subscription_sync($node, 'move', "${database}_subscribed");

	$packed ? $node->safe_psql($database, $packing{$database}) : maintain_until($database, $database);
	run_script($database, 'fill.sql', round => 'second');
	$records{$database} = $node->safe_psql($database, $records);
	$node->wait_for_catchup('move');
	IdemTest::same_lines($subscriber->safe_psql("${database}_subscribed", "DROP SUBSCRIPTION move; $records"),
		$records{$database}, "$database: a subscriber has the records");
	check_decisions($subscriber, "${database}_subscribed");
	check_draining($subscriber, "${database}_subscribed", $records{$database});
	is( $subscriber->safe_psql("${database}_subscribed", pass_days_sql(13) . q{
			SELECT DISTINCT idem_claim(message_id::text, consumer) FROM idem_inbox WHERE state = 'completed';
			SELECT count(*) FROM idem_inbox}),
		"duplicate\n" . split(/\n/, $records{$database}), "$database: and keeps them after the cutover");
	$node->safe_psql($database, 'DROP PUBLICATION move');

	$node->safe_psql($database, q{
		SELECT idem_claim_position('orders', 7, 'ledger'} . first_position() . q{);
		SELECT idem_dead_position('orders', 8, 'ledger', 'unreadable', '{"order": 8}')})
	  if $released_tables{idem_stream};
	run_script($database, 'application.sql', schema => $schemas{$database});
	$contents{$database} = run_script($database, 'contents.sql');
	$dumps{$database} = dump_of($node, $database, $database eq 'opened' ? '--quote-all-identifiers' : ());
}
$subscriber->stop;
if ($packed)
{
	isnt($node->safe_psql('opened', 'SELECT count(*) FROM idem_segments'), 0, 'there are packed records');
}
else
{
	isnt($node->safe_psql('opened', q{SELECT count(*) FROM idem_generation_1 WHERE completed_at = '-infinity'}),
		0, 'there are placeholders');
	isnt($node->safe_psql('emptied', 'SELECT count(*) FROM idem_kept'), 0, 'and kept records') unless $early;
}

foreach my $source (qw(opened sealed))
{
	$node->safe_psql('postgres', "CREATE DATABASE ${source}_pending TEMPLATE $source");
	$node->safe_psql("${source}_pending", qq{
		BEGIN;
		SELECT idem_claim('pending', 'ledger'), idem_complete('first-stalled', 'ledger', attempt => 2);
		PREPARE TRANSACTION '$source'});
}

switch_to_this_build($node);
isnt($node->safe_psql('postgres', 'SELECT idem_version()'), $release_version,
	'the library was replaced');

if ($early)
{
	# The update cannot adapt these, and must not drop them.
	foreach my $object ([ 'MATERIALIZED VIEW', 'mine AS TABLE idem_inbox' ],
		[ 'FUNCTION', q{mine() RETURNS text RETURN idem_begin('m', 'c')::text} ])
	{
		like(($node->psql('sealed', "BEGIN; CREATE @$object; $update"))[2],
			qr/DETAIL: .* mine\b.*\nHINT: +Drop these objects/,
			"the update names a dependent $object->[0]");
	}
}
elsif (is_served())
{
	$node->safe_psql('postgres', 'CREATE DATABASE not_updated TEMPLATE sealed');
	IdemTest::same_lines(run_script('not_updated', 'contents.sql'), $contents{sealed},
		'contents before the update');
	check_redelivery('not_updated', 'before the update');
	is($node->safe_psql('not_updated', pass_days_sql(13, 2) . 'SELECT DISTINCT consumer FROM idem_inbox'),
		'ledger', 'records expire before the update');
}

foreach my $case ([ 'opened', 'COMMIT', 'duplicate|duplicate' ], [ 'sealed', 'ROLLBACK', 'claimed|needs_reconciliation' ])
{
	my ($source, $end, $outcomes) = @$case;
	my $database = "${source}_pending";
	my $claims = q{SELECT idem_claim('pending', 'ledger', max_wait => '0')};

	is($node->safe_psql($database, "$claims, idem_claim('meanwhile', 'ledger')"),
		'busy|claimed', "$database: a prepared claim holds its message")
	  if is_served();
	like(($node->psql($database, "SET lock_timeout = '100ms'; $update"))[2], release_before('1.16') ? qr/lock timeout/ : qr/\A\z/,
		"$database: the update waits for it only if it locks the tables");
	is( $node->safe_psql($database, qq{
			$end PREPARED '$source'; $update;
			SELECT idem_pack() > 0;
			$claims, idem_claim('first-stalled', 'ledger');
			SELECT idem_claim('meanwhile', 'ledger')}),
		"t\n$outcomes\n" . (is_served() ? 'duplicate' : 'claimed'), "$database: after $end PREPARED");
}

$node->safe_psql('postgres', 'CREATE DATABASE fresh');
$node->safe_psql('fresh', 'CREATE EXTENSION idem_inbox');

foreach my $source (sort keys %schemas)
{
	# Another superuser than the one who installed the extension.
	$node->safe_psql($source, "SET ROLE admin; $update");
	is($node->safe_psql($source, 'SELECT tablename FROM pg_publication_tables ORDER BY 1'),
		"idem_consumer\nidem_ring", "$source: published tables stay published");
	restore("${source}_restored", $early ? without_old_parts($node, $dumps{$source}) : $dumps{$source});
	restore("${source}_updated_restored", dump_of($node, $source));

	foreach my $database ($source, "${source}_restored", "${source}_updated_restored")
	{
		my $got = run_script($database, 'contents.sql');

		# The role could read every table, so the update lets it read the new ones.
		if ($database ne "${source}_restored")
		{
			ok($got =~ s{^\($_,app=r/\w+\)\n}{}m, "$database: app can read $_")
			  foreach grep { !$released_tables{$_} } split /\n/, $node->safe_psql('fresh', $tables);
		}
		# New objects are granted like those that they succeed.
		$got =~ s{^\(idem_$_,app=[Xr]\*?/\w+\)\n}{}m
		  foreach grep { $contents{$source} !~ /^\(idem_$_,app=/m } @successors;
		IdemTest::same_lines($got, $contents{$source},
			"$database: records, policies, grants and dependent objects");
		check_redelivery($database, 'at once');
		check_decisions($node, $database);
		is($node->safe_psql($database, q{SET ROLE app; SELECT idem_position('orders', 'ledger')}),
			8, "$database: stream positions")
		  if $released_tables{idem_stream};
		$node->safe_psql($database, 'SELECT idem_maintain()');
		check_redelivery($database, 'while draining');
		check_draining($node, $database, $records{$source});

		my $seen = q{SELECT idem_seen(md5('second1')::uuid::text, 'mailer');};
		is( $node->safe_psql($database, pass_days_sql(13) . $seen . pass_days_sql(2)
				  . q{SELECT count(*) FROM idem_inbox WHERE consumer = 'mailer'}),
			"t\n0", "$database: records expire after the default retention");
		check_redelivery($database, 'with a longer one');
	}
}

$node->stop;
done_testing();
