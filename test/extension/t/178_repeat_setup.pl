# After a restore or a move, the manual's setup succeeds whichever role has registered a consumer,
# turns the guards on, and leaves each consumer with its owner.
#
# Subject: setup backup
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $page = 'docs/operations/backup.md';
my $node = IdemTest::new_node('main', extension => 0, conf => [ 'autovacuum = off', 'log_statement = none' ]);
my $database;

sub as
{
	my ($role, $sql) = @_;

	return $node->safe_psql($database, $sql, extra_params => [ '-U', $role ]);
}

sub shell_as
{
	my ($role, $directory, $command) = @_;

	local @ENV{qw(PGHOST PGPORT PGUSER PGDATABASE)} = ($node->host, $node->port, $role, $database);
	return system_or_bail('env', '-C', $directory, 'sh', '-ec', $command);
}

sub register
{
	my ($role, $consumers) = @_;

	return as($role, example($page, 'consumers') =~ s/orders/$consumers/r);
}

sub is_set_up
{
	my ($name) = @_;

	like(($node->psql($database, q{BEGIN; SELECT inbox.idem_claim('m', 'misspelled')}, extra_params => [ '-U', 'app' ]))[2],
		qr/consumer "misspelled" (is not registered|does not exist)/, "$name: the guards are on");
	is(as('app', q{SELECT inbox.idem_claim('old', 'web'), inbox.idem_finish()}), 'duplicate|0', "$name: the application has its records");
	is(as('shop', q{SELECT string_agg(name || ':' || owner, ' ' ORDER BY name) FROM inbox.idem_consumer}),
		'inventory:shop later:app mail:shop web:app', "$name: each consumer belongs to the role that registers it");
	return;
}

$node->safe_psql('postgres', q{
	CREATE ROLE root LOGIN SUPERUSER; CREATE ROLE shop LOGIN CREATEDB; CREATE ROLE master LOGIN CREATEDB IN ROLE shop; CREATE ROLE app LOGIN});

foreach my $installer (qw(root master shop))
{
	my $edition = $installer eq 'root' ? 'extension' : 'portable';

	$database = "by_$installer";
	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER shop");
	$edition eq 'extension'
	  ? as($installer, q{CREATE SCHEMA inbox; CREATE EXTENSION idem_inbox SCHEMA inbox; SELECT inbox.idem_setup('{inventory}')})
	  : as($installer, example('docs/start/production.md', 'install-portable') =~ s/^-- the text of .*/IdemPortable::script()/mer);
	as($installer, example('docs/start/production.md', 'application'));
	as('app', q{SELECT inbox.idem_setup('{web}'); SELECT inbox.idem_claim('old', 'web'), inbox.idem_complete()});

	shell_as('app', $node->basedir, 'pg_dump -Fc --no-sync -f shop.dump');
	$database .= '_restored';
	{
		local @ENV{qw(PGHOST PGPORT PGUSER)} = ($node->host, $node->port, $installer);
		system_or_bail('env', '-C', $node->basedir, 'sh', '-ec', example($page, 'restore') =~ s/shop_restored/$database/gr);
	}
	as($installer, example($page, 'setup'));
	# Each role has added a consumer since the backup.
	register('shop', 'inventory, mail');
	register('app', 'web, later');
	is_set_up("$edition, restored by $installer");

	shell_as('root', IdemPortable::path('portable'), "PGOPTIONS='-c search_path=inbox' "
		  . example('docs/operations/moving.md', $edition eq 'extension' ? 'to-portable' : 'to-extension'));
	as('root', example($page, 'setup'));
	is_set_up('after a move');
}

$node->stop;
done_testing();
