# idem_health() warns if a copy of the database has lost the extension's guards, and only then.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my ($node, $other) = map {
	IdemTest::new_node($_, extension => 0, init => { allows_streaming => 'logical' },
		conf => [ 'autovacuum = off', "wal_retrieve_retry_interval = '100ms'",
			'max_logical_replication_workers = 6', 'max_sync_workers_per_subscription = 4' ])
} qw(main other);
my $install = 'CREATE EXTENSION idem_inbox';
my $setup = q{SELECT idem_setup('{orders}')};

$_->safe_psql('postgres', 'CREATE ROLE root LOGIN SUPERUSER; CREATE ROLE app LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor')
  foreach $node, $other;

sub as
{
	my ($role, $database, $sql) = @_;

	return $node->safe_psql($database, $sql, extra_params => [ '-U', $role ]);
}

sub create
{
	my ($database, $template, $sql) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER app TEMPLATE $template");
	as('root', $database, $sql) if $sql;
	return $database;
}

# The hint of the warning, or an empty string.
sub warning
{
	my ($database) = @_;

	return as('monitor', $database, q{SELECT concat(status, ': ', hint) FROM idem_health() WHERE "check" = 'triggers' AND status <> 'ok'});
}

# Whether half-done work commits, and whether a monitor is warned.
sub condition
{
	my ($database) = @_;
	my (undef, undef, $error) = $node->psql($database, q{BEGIN; SELECT idem_claim(gen_random_uuid(), 'orders'); COMMIT});

	return ($error =~ /did not complete/ ? 'guarded' : $error || 'unguarded') . (warning($database) =~ s/^(warning): .*guards.*/, $1/r);
}

sub dump_of
{
	my ($database, @options) = @_;

	return (run_command([ 'pg_dump', @options, $node->connstr($database) ]))[0];
}

create('shop', 'template0', "$install; $setup");
is(condition('shop'), 'guarded', 'the original is healthy');

foreach my $case ([ true => 'guarded', 'unguarded, warning' ], [ false => 'unguarded', 'unguarded' ])
{
	my ($choice, $expected, $of_copy) = @$case;
	my $clone = create("clone_$choice", 'shop');

	is(condition($clone), 'unguarded, warning', 'a clone is reported, and its commits are not refused');
	my ($role, $function, $argument) = warning($clone) =~ /As role (\w+), repeat your call of (\S+)\(\) .*with (guards => $choice)/ or die 'no hint';
	as($role, $clone, "SELECT $function('{orders}', $argument)");
	is(condition($clone), $expected, "the hint's $argument ends the warning");
	is(condition(create("after_$choice", $clone)), $of_copy, 'and counts for later copies');
}

create('migrated', 'shop', $setup);
is(condition('migrated'), 'unguarded, warning', 'a repeated migration does not end the warning');
as('app', 'migrated', q{SELECT idem_setup('{}', guards => false)});
is(condition('migrated'), 'unguarded, warning', "nor can the application's role decline the guards");
{
	local $ENV{PGOPTIONS} = '-c idem_inbox.require_finish=on';
	is(condition('migrated'), 'guarded', "a connection's options can replace them");
}
as('app', 'migrated', q{SELECT idem_setup('{}', guards => true)});
is(condition('migrated'), 'guarded', "the database's owner can turn them on");

create('reset', 'template0', "$install; $setup; ALTER DATABASE reset RESET ALL");
is(condition('reset'), 'unguarded', 'a RESET is a choice');
is(condition(create('after_reset', 'reset')), 'unguarded, warning', 'which a copy does not know of');
as('root', 'reset', q{SELECT idem_setup('{}', guards => false)});
is(condition(create('after_declining', 'reset')), 'unguarded', 'until the owner has declined the guards');

create('declined', 'template0', "$install; SELECT idem_setup('{}', guards => false)");
as('root', 'declined', dump_of('shop', '--data-only'));
is(condition('declined'), 'unguarded', "an inbox that has declined them can load a guarded one's data");

foreach my $case ([ true => 'guarded', 'unguarded, warning' ], [ false => 'unguarded', 'unguarded' ])
{
	my ($choice, $expected, $of_copy) = @$case;
	my $older = create("older_$choice", 'template0',
		"$install VERSION '1.13'; SELECT idem_setup('{orders}', guards => $choice); ALTER EXTENSION idem_inbox UPDATE");

	is(condition($older), $expected, "an updated inbox that is $expected is healthy");
	is(condition(create("updated_$choice", $older)), $of_copy, "its clone is $of_copy");
}

my ($plain, $with_settings) = (dump_of('shop'), dump_of('shop', '--create'));
my $publisher = $node->connstr('shop') =~ s/'/''/gr;
as('root', 'shop', 'CREATE PUBLICATION p FOR ALL TABLES');
$node->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'backup', has_streaming => 1);
$standby->start;
my $main = $node;

$node = $standby;
is(warning('shop'), '', 'a standby is healthy');

$node = $other;
is(condition(create('shop', 'template0', $plain)), 'unguarded, warning', 'a restore on another server is reported');
as('root', 'postgres', "DROP DATABASE shop; $with_settings");
is(condition('shop'), 'guarded', 'unless the dump has the settings');
as('root', 'shop', 'ALTER DATABASE shop RESET idem_inbox.require_finish');
is(condition('shop'), 'unguarded', 'of which one can be reset');

create('successor', 'template0', "$install; CREATE SUBSCRIPTION s CONNECTION '$publisher' PUBLICATION p");
$node->poll_query_until('successor', q{SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel}) or die 'not synchronized';
is(warning('successor'), '', 'a subscriber is healthy');
as('root', 'successor', 'DROP SUBSCRIPTION s');
is(condition('successor'), 'unguarded, warning', 'until it takes over');

create('prepared', 'template0',
	"$install; SELECT idem_setup('{}', guards => true); CREATE SUBSCRIPTION s CONNECTION '$publisher' PUBLICATION p");
$node->poll_query_until('prepared', q{SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel}) or die 'not synchronized';
as('root', 'prepared', 'DROP SUBSCRIPTION s');
is(condition('prepared'), 'guarded', 'unless it was set up with the guards');

$_->stop foreach $standby, $other, $main;
done_testing();
