# limits.md lists the settings to reset before a dump of a database that has left the extension.
# They must be those that the documented installation has stored until 2.0, and the row's remedy must be enough.
#
# Subject: move
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest qw(no_worker);
use IdemTwoReaders qw(move);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);

$node->safe_psql('postgres', 'CREATE ROLE master LOGIN CREATEDB; CREATE DATABASE shop OWNER master');
# The library refuses the idem_setup() of 2.0, which stored this setting.
$node->safe_psql('shop', q{
	CREATE SCHEMA inbox; CREATE EXTENSION idem_inbox SCHEMA inbox VERSION '2.0';
	ALTER DATABASE shop SET idem_inbox.auto_register = off; ALTER EXTENSION idem_inbox UPDATE});
$node->safe_psql('shop', example('docs/start/production.md', 'install'));
$node->safe_psql('shop', q{BEGIN; SELECT inbox.idem_register('c'); SELECT inbox.idem_claim('m', 'c'); SELECT inbox.idem_complete('m', 'c'); COMMIT});
{
	local $ENV{PGOPTIONS} = '-c search_path=inbox';
	my ($succeeded, $messages) = move($node, 'shop', 'to-portable');

	ok($succeeded, 'a superuser moves the inbox') or diag($messages);
}

my ($row) = slurp_file(IdemPortable::path('docs/reference/limits.md')) =~ /^(\|.* is dumped with `--create`.*)/m;
my @listed = $row =~ /`(idem_inbox\.\w+)`/g;
my @stored = split /\n/, $node->safe_psql('shop', q{SELECT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting});

is_deeply([ sort @listed ], [ sort @stored ], 'the list has the settings that the installation has left');

$node->safe_psql('shop', "ALTER DATABASE shop RESET $_") foreach @listed;
my ($dump) = run_command([ 'pg_dump', $row =~ /`(--[a-z-]+)`/g, $node->connstr('shop') ]);
$node->safe_psql('postgres', 'DROP DATABASE shop');
my (undef, undef, $errors) = $node->psql('postgres', $dump, extra_params => [ '-U', 'master' ]);

is($errors, '', 'after the remedy, a role that is no superuser can restore the dump');
is($node->safe_psql('shop', 'SELECT count(*) FROM inbox.idem_inbox', extra_params => [ '-U', 'master' ]), 1, 'and read its record');

$node->stop;
done_testing();
