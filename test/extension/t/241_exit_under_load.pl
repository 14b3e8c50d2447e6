# Runs the blocks of docs/start/migration.md while six consumers race for
# messages and maintenance packs: a pilot, the switch, the way back, and the removal of the inbox.
# Each acknowledged message must have one effect.  The controls skip a step, and must double some.
#
# Subject: examples
# Depth: full
# Tags: load

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example prose_of);
use IdemMigration qw(start_server create_database as step repeats owners_copy);
use IdemPortable;
use IdemTest qw(bare_claims);
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(usleep);

my $node = start_server(preload => 1, conf => [ 'deadlock_timeout = 50ms', 'log_statement = none' ]);
my $fixtures = IdemPortable::path('test/support/migration');
my ($pilot, $compare) = map { example('docs/start/migration.md', $_) } qw(pilot compare);
my $everyone = '0, 1, 2, 3, 4, 5';
my ($pgbench, $complaints, $observer);

sub await_true
{
	my ($query) = @_;

	foreach (1 .. 20 * $PostgreSQL::Test::Utils::timeout_default)
	{
		return if $observer->query_safe($query) eq 't';
		$pgbench->pump_nb;
		die "a consumer has failed: $complaints" if $complaints =~ /error/;
		usleep 50_000;
	}
	die "timed out waiting for: $query";
}

sub await_messages
{
	my $goal = $observer->query_safe('SELECT coalesce(max(message), 0) + 20 FROM acknowledgment');

	await_true("SELECT EXISTS (SELECT FROM acknowledgment WHERE message > $goal)");
	return;
}

sub run_step
{
	my ($role, $sql) = @_;

	as($role, $sql);
	await_messages();
	return;
}

sub deploy
{
	my ($code, $clients) = @_;

	$observer->query_safe("UPDATE process SET deployed = '$code' WHERE client IN ($clients)");
	await_true('SELECT bool_and(running IS NOT DISTINCT FROM deployed) FROM process');
	await_messages() if $code ne 'stopped';
	return;
}

# The redelivery makes it certain that a missing record shows.
sub replace_consumers
{
	my ($code) = @_;

	deploy($code, $_) foreach '0, 1, 2', '3, 4, 5';
	as('app', "CALL redeliver_all('$code')");
	return;
}

sub start_consumers
{
	my ($database, $code) = @_;
	# A probe is correct only at READ COMMITTED.
	my $levels = $code eq 'probe' ? 1 : 3;

	as('migrator', slurp_file("$fixtures/consumers.sql") . qq{
		INSERT INTO process SELECT generate_series(0, 5), '$code' UNION SELECT 6, 'maintenance'});
	$observer = $node->background_psql($database);
	$complaints = '';
	$pgbench = IPC::Run::start(
		[ qw(pgbench -n -c 7 -t 1000000000 -U app --random-seed=1), "-Disolation_levels=$levels",
			'-f', "$fixtures/delivery.pgbench", $node->connstr($database) ],
		'>&' => \$complaints);
	await_messages();
	return;
}

sub stop_consumers
{
	$pgbench->signal('TERM');
	$pgbench->finish;
	$observer->quit;
	return;
}

sub run_pilot
{
	my ($name) = @_;

	# On a busy machine, any wait can exceed the page's limits.  240_way_back.pl tests those.
	as('migrator', $pilot =~ s/50ms/3min/gr);
	my $start = $observer->query_safe('SELECT now()');
	await_messages();
	is(as('app', $compare =~ s/now\(\) - interval '1 day'/'$start'/r), 0, "$name: the pilot records every message");
	run_step('migrator', step('step 6'));
	return;
}

sub copy_back
{
	my ($old, %options) = @_;
	# The portable edition's users have no superuser.
	my ($role, $copy) = $options{portable} ? ('migrator', owners_copy()) : ('administrator', step('copying back'));
	my ($compared) = prose_of('docs/start/migration.md') =~ /have the UPDATE compare `(.*?)`/;

	$copy =~ s/::uuid// if $options{ids};
	$copy =~ s/WHERE \Km\."MessageId"/$compared/ if $options{cast};
	is(as('app', q{SELECT * FROM inbox.idem_health() WHERE status = 'error'}), '', 'the check before the copy passes');
	deploy('stopped', $everyone) if $old eq 'update';
	foreach my $sql ($copy, $copy =~ s/inventory\.reserve-stock/billing/r)
	{
		$old eq 'update' ? as($role, $sql) : run_step($role, $sql);
	}
	if ($old eq 'update')
	{
		is(as('app', q{
			SELECT count(*) FROM "InboxMessages" m WHERE finished_id(m) IS NULL
			AND ("MessageId"::uuid, "Consumer") IN (SELECT id_of(message)::uuid, consumer_of(message) FROM effect)}),
			0, 'the copy leaves no processed message unfinished');
		deploy($old, $everyone);
	}
	return;
}

# doubled_in NAME, OLD CODE, OPTION => VALUE, ...: takes all steps but the one that the option "skip"
# names, and counts the surplus effects.  With the option "stopped", the consumers stop for the
# switch.  The other options are those of create_database.
sub doubled_in
{
	my ($name, $old, %options) = @_;
	my $skip = $options{skip} // '';
	my $trigger = step($old =~ /catch|update/ ? 'step 2' : 'before-trigger');
	my $new = $options{cast} ? 'new_uuid' : 'new';
	# The copy lacks the old spelling of ids that were cast.
	my $keeps_trigger = $options{cast} && $skip ne 'kept_trigger';
	my @uninstall = $options{portable}
	  ? ('migrator', 'SET idem.schema = inbox;' . slurp_file(IdemPortable::path('portable/uninstall.sql')))
	  : ('administrator', 'DROP EXTENSION idem_inbox');

	create_database($name, %options);
	start_consumers($name, $old);
	run_pilot($name) unless $options{portable} || $options{stopped} || $skip;

	my $is_live = !$options{stopped} && $skip ne 'first_trigger';
	run_step('migrator', $trigger) if $is_live;
	deploy('stopped', $everyone) if $options{stopped};
	# Smaller batches, so that there are several.
	as('app', step('step 3, in batches') =~ s/10000/20/r) if $skip ne 'import';
	await_messages() unless $options{stopped};
	is(repeats($options{cast} || !$options{ids} ? 'uuid' : 'text') > 0 ? 'fails' : 'passes',
		$skip =~ /import|first_trigger/ ? 'fails' : 'passes', "$name: the check foresees the outcome of the switch");
	replace_consumers($new);
	run_step('migrator', step('step 6')) if $is_live;

	run_step('migrator', $trigger) if $skip ne 'second_trigger';
	replace_consumers($old);
	copy_back($old, %options) if $skip ne 'copy';
	run_step('migrator', step('step 6')) if $skip ne 'second_trigger' && !$keeps_trigger;

	# That client has run maintenance so far.
	deploy($old, 6);
	run_step(@uninstall) unless $keeps_trigger;
	stop_consumers();

	my ($messages, $lost, $doubled) = split /\|/, as('app', qq{
		CALL redeliver_all('$old');
		SELECT count(DISTINCT message), count(*) FILTER (WHERE NOT had_effect),
			   (SELECT count(*) - count(DISTINCT message) FROM effect)
		FROM acknowledgment});
	note "$name: $messages messages, $doubled surplus effects";
	unlike($complaints, qr/error|warning/i, "$name: no consumer fails or is warned");
	is($lost, 0, "$name: no message is acknowledged without its effect");
	return $doubled;
}

foreach my $trial (
	[ 'plain', 'conflict' ],
	[ 'text_ids', 'catch', ids => 'text' ],
	[ 'unfinished', 'update' ],
	[ 'cast_text', 'conflict', ids => 'text', cast => 1 ],
	[ 'stopped', 'update', ids => 'text', stopped => 1 ],
	[ 'portable_unfinished_cast', 'update', portable => 1, ids => 'text', cast => 1 ],
	[ 'partitioned', 'probe', partitioned => 1 ],
	[ 'portable', 'conflict', portable => 1 ],
	[ 'portable_partitioned', 'probe', portable => 1, partitioned => 1 ])
{
	is(doubled_in(@$trial), 0, "$trial->[0]: no message has two effects");
}

# These use the AFTER trigger, because the other one also imports the duplicates that happen to arrive.
foreach my $step (qw(first_trigger import second_trigger copy))
{
	cmp_ok(doubled_in("no_$step", 'catch', skip => $step), '>', 0, "no_$step: some messages have two effects");
}
cmp_ok(doubled_in('no_kept_trigger', 'catch', ids => 'text', cast => 1, skip => 'kept_trigger'), '>', 0,
	'no_kept_trigger: some messages have two effects');

$node->stop;
done_testing();
