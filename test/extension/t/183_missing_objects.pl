# A table that is renamed, moved or detached from the extension never makes the
# inbox forget a message.  Claims and maintenance go on without
# the objects that they do not use.
#
# Subject: base
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main');

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

sub error_of
{
	my ($query) = @_;

	return ($node->psql('postgres', "BEGIN; $query"))[2];
}

my $copies = q{
	SELECT string_agg(DISTINCT idem_claim(n, 'orders')::text, ' ') FROM generate_series(1, 20) n};

# Some records are rows, and some are packed.
sql(qq{CREATE SCHEMA attic; $copies; SELECT idem_pack(), idem_forget(20, 'orders'); $copies});
my @tables = split /\n/, sql(q{
	SELECT relname FROM pg_class JOIN pg_extension e ON pg_class.oid = ANY (e.extconfig)
	WHERE extname = 'idem_inbox' AND relkind = 'r' ORDER BY relname});

cmp_ok(scalar @tables, '>=', 8, 'the tables are found');
foreach my $table (@tables)
{
	foreach my $change ("ALTER TABLE $table RENAME TO retired", "ALTER TABLE $table SET SCHEMA attic",
		"ALTER EXTENSION idem_inbox DROP TABLE $table")
	{
		# The first copies fill the session's caches.
		my (undef, $stdout, $stderr) = $node->psql('postgres', "BEGIN; $copies; $change; $copies");

		like("$stdout\n$stderr", qr/\Aduplicate\n(?:duplicate\n\z|.*ERROR:  relation "$table" of extension)/, $change);
	}
}

like(error_of("ALTER TABLE idem_history_segment RENAME TO retired; CREATE TABLE idem_history_segment (LIKE retired INCLUDING ALL); $copies"),
	qr/ERROR:  relation "idem_history_segment_pkey" of extension/, 'an empty table cannot take the place of one');

my $dump = $node->basedir . '/inbox.dump';
$node->command_ok([ 'pg_dump', '-Fc', '-f', $dump, 'postgres' ], 'a dump');
sql('CREATE DATABASE restored');
$node->command_ok([ 'pg_restore', '--exit-on-error', '-j', 2, '-d', 'restored', $dump ], 'is restored');
is($node->safe_psql('restored', $copies), 'duplicate', 'with its records');
like(($node->psql('restored', "ALTER TABLE idem_outbox RENAME TO retired; $copies"))[2],
	qr/"idem_outbox" of extension.*\nHINT:  If it was renamed/, 'and needs its tables');

# The hint, in a session that has met the error.
my $session = $node->background_psql('postgres', on_error_stop => 0);
sub in_session
{
	my ($query) = @_;
	my $output = $session->query($query) . $session->{stderr};

	$session->{stderr} = '';
	return $output;
}

my $core = q{
	SELECT idem_claim('new', 'a new consumer'), idem_complete(), idem_claim(1, 'orders');
	SELECT idem_age('30 days');
	SELECT idem_maintain() <> 'waiting';
	SELECT count(*) FROM idem_inbox};
is(sql("BEGIN; ALTER TABLE $_ RENAME TO retired; $core"), "claimed|t|duplicate\n\nt\n0", "claims and expiry go on without $_")
  foreach qw(idem_letter idem_wakeup);
foreach ([ idem_outbox => q{idem_claim('o', 'orders')} ], [ idem_letter => q{idem_receive('l', 'orders', 'body')} ])
{
	my ($table, $call) = @$_;

	sql("ALTER TABLE $table RENAME TO retired");
	like(in_session("SELECT $call"), qr/ERROR:  relation "$table" of extension/, "without $table, $call fails");
	sql("ALTER TABLE retired RENAME TO $table");
	like(in_session("BEGIN; SELECT $call; ROLLBACK"), qr/\A(?:claimed|t)\z/, 'and works once the table is back');
}

like(error_of(q{ALTER SCHEMA idem_inbox_private RENAME TO retired; ALTER TABLE idem_ring SET (fillfactor = 90);
		SELECT idem_receive('l', 'c', 'body')}),
	qr/ERROR:  schema "idem_inbox_private" of extension/, 'a renamed private schema is an error too');

# Indexes
my $indexes = q{FROM pg_index, pg_extension WHERE extname = 'idem_inbox' AND indrelid = ANY (extconfig)};
my $drop_all = "SELECT format('DROP INDEX %s', indexrelid::regclass) $indexes AND NOT indisunique \\gexec\n";
is(sql("BEGIN; $drop_all $core"), "claimed|t|duplicate\n\nt\n0",
	'claims and expiry go on without the indexes that are not unique');
is( sql(qq{
		BEGIN;
		INSERT INTO idem_outbox (stored_at, id, consumer_id, message_id, destination, body)
		SELECT now(), gen_random_uuid(), last_value + 1, 'm', 'queue', '' FROM idem_consumer_consumer_id_seq;
		$drop_all
		SELECT idem_register('next') \\gset
		SELECT count(*) FROM idem_outbox JOIN idem_consumer USING (consumer_id)}),
	0, "and a new consumer does not get the number of another's unsent messages");

foreach (
	[ idem_record_unfinished => q{SELECT count(*) FROM idem_takeover_next('orders')} ],
	[ idem_outbox_claim => q{SELECT count(*) FROM idem_unsent_ready(1, 'orders')} ],
	[ idem_outbox_age => q{SELECT count(*) FROM idem_unsent_ready('s@1', 'orders')} ])
{
	my ($index, $call) = @$_;

	sql("DROP INDEX $index");
	my ($repair) = in_session($call) =~ /"$index" of extension.*^HINT:  Recreate the index with: ([^\n]*)/ms;
	ok($repair, "a call that needs $index fails with a hint") or next;
	sql($repair);
	is(in_session($call), 0, 'which repairs it');
}

foreach my $table (qw(idem_record idem_kept idem_outbox idem_letter idem_stream idem_quarantine))
{
	like(error_of("ALTER TABLE $table DROP CONSTRAINT ${table}_pkey; $copies"),
		qr/ERROR:  relation "${table}_pkey" of extension/, "claims stop without the primary key of $table");
}
is(sql($copies), 'duplicate', 'no record is lost');

$session->quit;
$node->stop;
done_testing();
