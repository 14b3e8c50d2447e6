# After a partial or merging load, a call either answers correctly or is refused.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(claim_sql pass_days_sql);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $dump = $node->basedir . '/dump';
my %data;

sub target
{
	my ($sql) = @_;

	return $node->safe_psql('target', $sql);
}

sub take_dump
{
	$node->command_ok([ qw(pg_dump --data-only -d postgres -f), $dump ], 'dump');
	%data = reverse slurp_file($dump) =~ /^(COPY public\.(\w+) .*?^\\\.\n)/gms;
	return;
}

sub empty_target
{
	my ($then) = @_;

	return target('TRUNCATE ' . join(', ', keys %data) . " RESTART IDENTITY; $then");
}

# Like pg_restore, this goes on after an error.
sub load
{
	my ($triggers, @tables) = @_;
	my @statements = map {
		$triggers eq 'enabled'
		  ? $data{$_}
		  : "ALTER TABLE $_ DISABLE TRIGGER ALL;\n$data{$_}ALTER TABLE $_ ENABLE TRIGGER ALL;\n"
	} @tables;
	my @result = $node->psql('target', join('', @statements), on_error_stop => 0);

	return $result[2];
}

sub all_but
{
	my @tables = @_;
	my %omitted = map { $_ => 1 } @tables;

	return grep { !$omitted{$_} } sort keys %data;
}

my $redeliver = claim_sql('kept', 'long') . claim_sql('sealed', 'c') . claim_sql('current', 'c') . q{
	SELECT DISTINCT outcome FROM idem_claim_many('{sealed-1,current-1}'::text[], 'c');
	SELECT idem_claim_position('s', 5, 'c');};
my $duplicates = join "\n", ('duplicate') x 5;

sub is_refused
{
	my ($reason, $name) = @_;
	my (undef, $out, $err) = $node->psql(
		'target', "$redeliver SELECT idem_seen('current-1', 'other');",
		on_error_stop => 0,
		extra_params => [qw(-v VERBOSITY=verbose)]);

	is($out, '', "$name: no call answers");
	like($err, qr/55000: the inbox is only partly loaded: .*$reason.*HINT: .*idem_accept_load/s,
		"$name: the error says why");
	return;
}

# Records in idem_kept and in generations 2 (sealed) and 3 (current).
$node->safe_psql('postgres', q{
	CREATE DATABASE target TEMPLATE postgres;
	SET idem_inbox.retention = '90d';
	SELECT idem_register('c'), idem_register('long', retention => '10 years');
	SELECT idem_claim_position('s', 5, 'c');}
	  . claim_sql('kept', 'long') . pass_days_sql(90)
	  . claim_sql('sealed', 'c') . pass_days_sql(90)
	  . claim_sql('current', 'c') . pass_days_sql(10));
take_dump();

empty_target(pass_days_sql());
$node->command_ok([ qw(pg_dump -Fc -d postgres -f), $dump ], 'custom dump');
$node->command_fails_like([ qw(pg_restore --data-only --disable-triggers -d target), $dump ],
	qr/idem_ring_pkey/, 'without triggers the row of the ring is rejected');
is(target($redeliver), $duplicates, 'records in spare generations are found at once');
is(target(pass_days_sql(30, 30, 29) . $redeliver), $duplicates, 'and for the whole retention');
is(target(pass_days_sql((90) x 4) . 'SELECT DISTINCT consumer FROM idem_inbox'),
	'long', 'then they expire');

my %needed = map { ("idem_$_" => 1) } qw(consumer generation_2 generation_3 kept stream);
foreach my $triggers (qw(enabled disabled))
{
	foreach my $table (all_but())
	{
		my $name = "triggers $triggers, no $table";

		empty_target('');
		load($triggers, all_but($table));
		if ($needed{$table})
		{
			like(target(pass_days_sql() . 'SELECT max(waits_for) FROM idem_generation'),
				qr/^paused: .*$table/, "$name: maintenance says why it stands still");
			is_refused($table, $name);
			load($triggers, $table);
		}
		is(target(pass_days_sql(15, 15) . $redeliver), $duplicates, "$name: duplicates in the end");
	}

	empty_target('');
	load($triggers, 'idem_generation_3');
	is_refused('idem_consumer was not loaded', "triggers $triggers, records alone");
	is(target('SELECT idem_accept_load();' . claim_sql('current', 'new')),
		"t\nclaimed", 'once accepted, they are not given to a new consumer');

	empty_target(q{SELECT idem_register('other')});
	load($triggers, all_but());
	is_refused('consumer "other" shares its id 1', "triggers $triggers, id in use");

	empty_target(q{SELECT idem_register('c'), idem_register('long', retention => '10 years')});
	load($triggers, all_but());
	is(target($redeliver), $duplicates, "triggers $triggers: migrations registered the same consumers");

	empty_target(q{SELECT idem_register('c'), idem_register('long')});
	load($triggers, all_but());
	is_refused('consumer "long" has a shorter retention', "triggers $triggers, policy lost");

	# Merge into an inbox at each position of the ring, about to rotate.
	foreach my $turns (0 .. 3)
	{
		empty_target(q{
			SET idem_inbox.retention = '90d';
			SELECT idem_register('c'), idem_register('long', retention => '10 years');}
			  . pass_days_sql((90) x $turns, 89) . claim_sql('own', 'c'));
		load($triggers, all_but());
		is(target(pass_days_sql(2, 85) . $redeliver . claim_sql('own', 'c')),
			"$duplicates\nduplicate", "triggers $triggers: a merge after $turns rotations keeps both sides");
	}
}

empty_target(q{SELECT idem_register('other')});
load('enabled', 'idem_generation_3');
is_refused('idem_consumer was not loaded', 'records alone under an id in use');

empty_target(pass_days_sql(15) . claim_sql('own', 'c'));
load('enabled', 'idem_ring');
is(target(pass_days_sql(85) . claim_sql('own', 'c')),
	'duplicate', 'the age in a loaded ring does not apply to records already there');

empty_target(claim_sql('current', 'other') . q{CALL idem_unregister('other')});
load('enabled', all_but());
is_refused('records of a removed consumer', 'a loaded consumer inherits records');

empty_target(pass_days_sql(15, 15) . q{
	SELECT idem_claim('current-1', 'c'), idem_register('long', retention => '10 years')});
my $session = $node->background_psql('target', on_error_stop => 0);
is($session->query_safe(q{SELECT idem_claim('current-1', 'c')}), 'duplicate', 'a session is open');
like(load('enabled', all_but()), qr/idem_generation_3_pkey/, 'an overlapping table is rejected');
is_refused('idem_generation_3 were not loaded', 'rejected records');
$session->query(q{SELECT idem_claim('current-2', 'c')});
like($session->{stderr}, qr/only partly loaded/, 'the open session is refused too');
$session->{stderr} = '';

my @denied = $node->psql('target', q{
	CREATE ROLE app;
	GRANT EXECUTE ON FUNCTION idem_accept_load TO app;
	SET ROLE app;
	SELECT idem_accept_load()});
like($denied[2], qr/must be owner of extension/, 'only the owner may accept a loss');
is( target(q{
		SELECT idem_accept_load();
		SELECT idem_accept_load(), problem FROM idem_load_problem();
		SELECT DISTINCT paused, retention FROM idem_generation}),
	"t\nf|\n|90 days", 'the loss is accepted once');
is($session->query_safe(q{SELECT idem_claim('current-2', 'c')}), 'claimed', 'and claims go on');
$session->quit;

# The worker may come by between any two tables of a parallel restore.
foreach my $order ([ all_but() ], [ reverse all_but() ])
{
	empty_target(join pass_days_sql(), @data{@$order});
	is(target(pass_days_sql(15, 15) . $redeliver),
		$duplicates, "maintenance during a restore that begins with $order->[0]");
}

# A placeholder whose record was forgotten, dumped during a rotation.
$node->safe_psql('postgres', 'TRUNCATE ' . join(', ', keys %data) . q{;
	INSERT INTO idem_ring (next_open) VALUES (true);}
	  . claim_sql('m', 'c') . q{SELECT idem_forget('m-1', 'c')});
take_dump();
foreach my $turns (0, 2)
{
	empty_target(pass_days_sql((15) x $turns));
	load('enabled', all_but('idem_ring'));
	is(target(pass_days_sql($turns ? 15 : 0) . q{SELECT idem_claim('m-1', 'c'), idem_claim('m-2', 'c')}),
		$turns ? 'claimed|claimed' : 'claimed|duplicate', "loaded placeholders block no claim after $turns rotations");
}

$node->stop;
done_testing();
