# After a crash, the library no longer loads.  The steps of docs/operations/exit.md lose no record.
#
# Subject: move
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use File::Copy qw(copy);
use IdemExamples qw(example);
use IdemMigration qw(start_server create_database try_as as shell_as step);
use IdemTwoReaders qw(move);
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $page = 'docs/operations/exit.md';
my $node = start_server(init => { allows_streaming => 'logical' },
	conf => [ 'autovacuum = off', 'idem_inbox.worker = off', 'wal_keep_size = 200MB' ]);
my $preload = example('docs/start/production.md', 'preload');
my $old_delivery = q{BEGIN; INSERT INTO "InboxMessages" VALUES (gen_random_uuid(), 'billing'); COMMIT};
my $decode = q{
	SELECT count(*) > 3000
	FROM pg_logical_slot_peek_binary_changes('changes', NULL, NULL, 'proto_version', '1', 'publication_names', 'everything')};

# SQL that delivers so many messages, and counts the new ones.
sub claims
{
	my ($count) = @_;

	return qq{
		BEGIN;
		SELECT count(*) FROM generate_series(1, $count) i WHERE inbox.idem_claim(i, 'billing') = 'claimed';
		SELECT inbox.idem_complete() \\gset
		COMMIT;};
}

sub copy_of_server
{
	my ($name, @options) = @_;
	my $copy = PostgreSQL::Test::Cluster->new($name);

	$node->backup($name);
	$copy->init_from_backup($node, $name, @options);
	return $copy;
}

# These servers get their own copy of the library, because other tests may use the installed one.
create_database('shop');
my $path = as('administrator', q{
	SELECT replace(current_setting('dynamic_library_path'), '$libdir', setting) FROM pg_config WHERE name = 'PKGLIBDIR'});
my ($installed) = grep { -e } map { ("$_/idem_inbox.so", "$_/idem_inbox.dylib") } split /:/, $path;
my $directory = PostgreSQL::Test::Utils::tempdir_short;
my $library = $installed =~ s{.*/}{$directory/}r;
copy($installed, $library) or die "$library: $!";
as('administrator', q{UPDATE pg_proc SET probin = 'idem_inbox' WHERE probin = '$libdir/idem_inbox'});
$node->append_conf('postgresql.conf', "dynamic_library_path = '$directory:$path'\n$preload");
$node->restart;

my $standby = copy_of_server('standby', has_streaming => 1);
as('migrator', example('docs/start/migration.md', 'pilot'));
as('administrator', q{CREATE PUBLICATION everything FOR ALL TABLES; SELECT pg_create_logical_replication_slot('changes', 'pgoutput')});
as('app', claims(2000) . 'SELECT inbox.idem_pack();' . claims(3000));

$node->stop('immediate');
truncate $library, 0 or die "$library: $!";
ok(!$node->start(fail_ok => 1), 'the server does not start while it preloads the library');
foreach my $server ($node, $standby)
{
	$server->append_conf('postgresql.conf', "shared_preload_libraries = ''");
	$server->start;
}

my $failure = qr/ERROR:  could not load library/;
like((try_as('app', claims(1)))[2], $failure, 'a claim fails');
like((try_as('administrator', $decode))[2], $failure, 'a logical slot stops');
like((try_as('administrator', 'VACUUM ANALYZE'))[2], $failure, 'a database-wide VACUUM ANALYZE fails');
like(join('|', try_as('app', $old_delivery)), qr/^0\|.*WARNING:  pilot: /, "a pilot's consumer keeps working");
as('migrator', step('step 6') . step('step 2'));
like((try_as('app', $old_delivery))[2], $failure, "the migration's trigger fails");
like((shell_as('administrator', $directory, 'pg_dump -f plain.sql'))[1], $failure, 'a plain dump fails');
is(join('|', shell_as('administrator', $directory, example($page, 'dump'))), '1|', "the page's dump works");
my $backup = copy_of_server('backup');
$node->wait_for_catchup($standby);

# The quick way out, on a cold copy, which keeps the logical slot.
$node->stop;
$node->backup_fs_cold('cold');
$node->start;
my $leaving = PostgreSQL::Test::Cluster->new('leaving');
$leaving->init_from_backup($node, 'cold');
$leaving->start;
ok((move($leaving, 'shop', 'without-library'))[0], 'the inbox moves to the portable edition');
$leaving->safe_psql('shop', q{SELECT inbox.idem_setup('{inventory.reserve-stock, billing}', role => 'app', guards => true)});
is($leaving->safe_psql('shop', 'SET ROLE app;' . claims(3001)), 1, 'there, only a new message is processed');
is($leaving->psql('shop', "SET ROLE app; $old_delivery"), 0, "the migration's trigger works again");
is($leaving->psql('shop', 'VACUUM ANALYZE'), 0, 'and so does VACUUM ANALYZE');
$leaving->command_ok([ qw(pg_dump -d shop -f), "$directory/moved.sql" ], 'and a plain dump');
like(($leaving->psql('shop', $decode))[2], $failure, 'the logical slot stays stopped');
is($leaving->safe_psql('shop', q{SELECT inbox.idem_dead('unreadable', 'billing', 'why') \gset} . "\n" . example($page, 'ids') . q{
		SET client_min_messages = warning;
		DROP SCHEMA inbox CASCADE;
		SELECT count(*), count(*) FILTER (WHERE message_id = '1') FROM processed_message}),
	'3002|1', "a table of one's own keeps the processed ids");
$leaving->stop;
$node->wait_for_catchup($standby);

copy($installed, $library) or die "$library: $!";
$standby->promote;
$_->stop foreach $standby, $node;
foreach my $server ($node, $standby, $backup)
{
	$server->append_conf('postgresql.conf', $preload);
	$server->start;
	is($server->safe_psql('shop', claims(3001) . 'SELECT * FROM inbox.idem_check()'),
		1, $server->name . ': after the repair, only a new message is processed');
}
is(as('administrator', $decode), 't', 'the slot continues');
$_->stop foreach $node, $standby, $backup;

my $target = IdemTest::new_node('target', extension => 0);
$target->command_ok([ qw(pg_restore -1 --no-owner --no-acl -d postgres), "$directory/application.dump" ], 'the dump restores');
is($target->safe_psql('postgres', 'SELECT count(*), (SELECT count(*) FROM inbox.idem_inbox) FROM "InboxMessages"'),
	'1|0', "with the application's rows, and an empty inbox");
$target->stop;
done_testing();
