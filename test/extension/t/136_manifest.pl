# The manifest follows every deliberate change, so a healthy inbox is never
# refused, and it costs the same with few consumers and with many.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(dump_tables empty_sql);
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'autovacuum = off', 'max_prepared_transactions = 1' ]);
my $maintain = "SELECT idem_maintain() \\gset\n";
my $start = empty_sql() . q{SELECT idem_claim('m', 'c'), idem_claim('m', 'd') \gset} . "\nSELECT idem_pack() \\gset\n";
my $claims = q{SELECT idem_claim('m', 'c'), idem_claim('m', 'd'), problem FROM idem_load_problem();};
my $entries = q{
	SELECT string_agg(concat_ws(' ', kind, consumer_id, name, retention), ', ' ORDER BY consumer_id)
	FROM idem_manifest WHERE relation = 'idem_consumer';};

sub sql
{
	my @statements = @_;

	return $node->safe_psql('postgres', join "\n", @statements);
}

my $delete = q{DELETE FROM idem_consumer WHERE name = 'c';};
foreach my $case (
	[ $delete, 'claimed|duplicate|' ],
	[ "SET session_replication_role = replica; $delete", 'claimed|duplicate|' ],
	[ q{CALL idem_unregister('c');}, 'claimed|duplicate|' ],
	[ 'TRUNCATE idem_consumer RESTART IDENTITY;', 'claimed|claimed|' ],
	[ q{UPDATE idem_consumer SET name = 'e', created_at = now() WHERE name = 'c';}, 'claimed|duplicate|' ],
	[ q{UPDATE idem_consumer SET consumer_id = 9 WHERE name = 'c';}, 'claimed|duplicate|' ],
	[ "COPY idem_stream FROM stdin;\n41\t2026-01-01\t1\ts\n\\.\n", 'duplicate|duplicate|' ],
	[ "COPY idem_kept FROM stdin;\n\\.\n", 'duplicate|duplicate|' ])
{
	my ($change, $outcomes) = @$case;
	my $name = $change =~ s/\n.*//sr;

	sql($start, $change);
	my $dump = dump_tables($node, 'postgres');
	is(sql($claims, $maintain, $claims), "$outcomes\nduplicate|duplicate|", "after $name");
	is(sql(empty_sql(), @{$dump}{ sort keys %$dump }, $claims), $outcomes, "in a dump after $name");
}
sql($start, $delete, 'CREATE DATABASE clone TEMPLATE postgres');
is($node->safe_psql('clone', $claims), 'claimed|duplicate|', 'a physical copy is not a load');

is(sql($start, q{UPDATE idem_consumer SET retention = '2 days';}, q{SELECT idem_register('c', '1 day') \gset}, $maintain, $entries),
	'state 1 c 1 day, state 2 d 2 days', 'the entries state the current retention');
is(sql(q{SELECT idem_register('idle') \gset}, 'DELETE FROM idem_consumer WHERE consumer_id > 1;', $entries),
	'state 1 c 1 day, removed 2 d 2 days', 'a removed consumer has an entry only if it left rows');

# Maintenance must not state a consumer that is being deleted.
my $session = $node->background_psql('postgres');
sql(empty_sql(), q{INSERT INTO idem_consumer (name, owner) VALUES ('c', user), ('d', user);}, $claims);
$session->query_safe("BEGIN; $delete");
sql($maintain);
$session->query_safe('COMMIT');
is(sql($entries, $claims), "state 2 d\nclaimed|duplicate|", 'maintenance adds the entries that are missing');

# Version 1.1 left stale entries until the next maintenance.
sql('CREATE DATABASE older');
is( $node->safe_psql('older', qq{
		CREATE EXTENSION idem_inbox VERSION '1.1';
		SELECT idem_register('d', '1 year'), idem_claim('m', 'c'), idem_claim('m', 'd') \\gset
		$delete UPDATE idem_consumer SET retention = '1 day';
		$claims ALTER EXTENSION idem_inbox UPDATE; $claims $maintain $entries}),
	"claimed|duplicate|\nduplicate|duplicate|\nstate 1 d 1 day, removed 2 c, state 3 c",
	'before and after the update');

# Only the session that registered a consumer can have cached it.
foreach my $undo ('ROLLBACK TO s; COMMIT', 'ROLLBACK', q{PREPARE TRANSACTION 'p'; ROLLBACK PREPARED 'p'})
{
	is( sql(empty_sql(), q{BEGIN; SAVEPOINT s; SELECT idem_register('c'), idem_claim('m', 'c') \gset}, "$undo;",
			q{SELECT idem_claim('m', 'c'); SELECT count(*) FROM idem_consumer}),
		"claimed\n1", "a registration is forgotten after $undo");
}

# How many rows of the two tables a call reads.
sub rows_read
{
	my ($call) = @_;
	my $read = q{
		SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables
		WHERE relname IN ('idem_consumer', 'idem_manifest');};
	my @lines = split /\n/, $session->query_safe("BEGIN; $read $call; $read COMMIT");

	return $lines[-1] - $lines[0];
}

my %cost;
sql(empty_sql());
foreach my $n (10, 1000)
{
	sql("SELECT count(idem_register('$n-' || i)) FROM generate_series(1, $n) i");
	$cost{$n} = [ map { rows_read("SELECT $_") } "idem_register('new-$n', '1 year')", "idem_claim('m', '$n-1')" ];
}
is_deeply($cost{1000}, $cost{10}, 'registration and a first claim read as much with 1,000 consumers as with 10');
cmp_ok($cost{10}[1], '>', 0, 'which is not nothing');
sql(q{SELECT idem_register('tenant', lease => '1 min'), idem_claim('m', 'automatic'), idem_register('10-1')});
is(rows_read(q{SELECT idem_claim('n', '1000-1')}), 0, "a registration leaves other sessions' caches alone");
$session->quit;

$node->stop;
done_testing();
