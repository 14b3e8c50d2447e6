# A dump takes the memory of the inbox along: restored in another cluster, what
# was claimed is a duplicate, and expires no earlier than in the original.
#
# Subject: backup
# Depth: quick
# Tags: smoke clock

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IPC::Run;
use IdemLoadTest qw(outage_sql pass_days_sql);
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my ($old, $new) = map {
	IdemTest::new_node($_, extension => 0, preload => 1,
		init => { extra => [ '--encoding=UTF8', '--locale=C' ] },
		conf => [ 'autovacuum = off', 'idem_inbox.worker = off', 'idem_inbox.naptime = 1s' ])
} qw(old new);

# Not the default schema, and one that has to be quoted.
my $create_extension = q{
	CREATE SCHEMA "In box";
	CREATE EXTENSION idem_inbox SCHEMA "In box"};
my $grant = q{
	GRANT USAGE ON SCHEMA "In box" TO inventory, mail;
	GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA "In box" TO inventory, mail};
my $path = q{SET search_path = "In box";};

# Ids as awkward for a dump as they can be.
my $odd = q{E'\t\\\\N\n"é'''};
my $uuid = '0192f0c1-aaaa-7bbb-8ccc-';

foreach my $node ($old, $new)
{
	$node->safe_psql('postgres', 'CREATE ROLE inventory; CREATE ROLE mail');
}

sub shop
{
	return $old->safe_psql('shop', $path . shift);
}

# Records of all kinds under ids of their own.
sub fill
{
	my ($batch) = @_;

	shop(qq{
		SET ROLE inventory;
		SELECT idem_claim('$batch plain', 'inventory.reserve');
		SELECT idem_claim('$batch' || $odd, 'inventory.reserve');
		SELECT idem_claim('$uuid' || left(md5('$batch'), 12), 'inventory.reserve');
		SELECT idem_claim('$batch content', 'inventory.reserve', '\\x01');
		SELECT idem_claim('$batch content', 'inventory.reserve', '\\x02');
		SELECT idem_claim('$batch content', 'inventory.reserve', '\\x02');
		BEGIN;
		SELECT idem_claim('$batch result', 'inventory.reserve');
		SELECT idem_finish('{"shelf": 7}'::jsonb);
		COMMIT;
		SET ROLE mail;
		SELECT idem_claim('$batch plain', 'mail.confirm');
		SELECT idem_begin('$batch half', 'mail.confirm');
		SELECT idem_begin('$batch leased', 'mail.confirm', lease => '10 years');
		SELECT idem_begin('$batch done', 'mail.confirm');
		SELECT idem_complete('$batch done', 'mail.confirm', '{"to": "me"}');
		SELECT idem_begin('$batch undone', 'mail.confirm');
		SELECT idem_abandon('$batch undone', 'mail.confirm');
		SELECT idem_begin('$batch resolved', 'mail.confirm');
		SELECT idem_settle('$batch resolved', 'mail.confirm', 'attempt 1', 'complete')});
	return;
}

# Everything that is to be kept.
sub contents
{
	my ($node, $database) = @_;

	return $node->safe_psql(
		$database,
		join ';',
		$path,
		(map { qq{SELECT '$_', t.* FROM $_ t ORDER BY t::text COLLATE "C"} }
			  qw(idem_consumer idem_inbox idem_quarantine idem_resolution)),
		'SELECT * FROM idem_check()',
		'SELECT last_value, is_called FROM idem_consumer_consumer_id_seq');
}

my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';

# The ways to restore it.
my %restore = (
	plain => sub {
		my ($database) = @_;

		$new->command_ok(
			[
				'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-d', $database,
				'-f', "$dump.sql"
			],
			"$database: restored");
	},
	inserts => sub {
		my ($database) = @_;

		$new->safe_psql($database, slurp_file("$dump.inserts"));
	},
	# The worker comes by after each table, in an order that a parallel restore
	# could take: history before the consumers, their retentions and the clock.
	worker => sub {
		my ($database) = @_;
		my @restore = ('pg_restore', '-e', '-d', $new->connstr($database));
		my ($list) = run_command([ 'pg_restore', '-l', "$dump.custom" ]);
		my @first = map { $list =~ /^(.* TABLE DATA .* idem_$_ .*)$/m }
		  qw(history_segment history_block record ring consumer);

		$list =~ s/^\Q$_\E$//m foreach @first;
		$new->command_ok([ @restore, '--section=pre-data', "$dump.custom" ], "$database: schema restored");
		$new->safe_psql($database, 'ALTER SYSTEM SET idem_inbox.worker = on; SELECT pg_reload_conf()');
		foreach my $part (@first, $list)
		{
			$new->poll_query_until($database,
				q{SELECT counted_at > '} . $new->safe_psql($database, 'SELECT now()') . q{' FROM "In box".idem_ring})
			  or die 'timed out waiting for the worker';
			unlink "$dump.list";
			append_to_file("$dump.list", "$part\n");
			system_or_bail(@restore, '--section=data', '--section=post-data', '-L', "$dump.list", "$dump.custom");
		}
		$new->safe_psql($database, 'ALTER SYSTEM RESET idem_inbox.worker; SELECT pg_reload_conf()');
		IdemTest::poll($new, q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'idem_inbox worker'});
	},
	parallel => sub {
		my ($database) = @_;

		$new->command_ok(
			[ 'pg_restore', '-e', '-j', '2', '-d', $database, "$dump.custom" ],
			"$database: restored");
	},
	data_only => sub {
		my ($database) = @_;
		my $claim = $path . q{SELECT idem_claim('fresh plain', 'mail.confirm')};

		# Neither tables nor privileges are data.
		$new->safe_psql($database,
			"CREATE TABLE stock_item (); $create_extension; $grant");

		# A session that has met the empty inbox, and leaves no consumer there.
		my $session = $new->background_psql($database);
		is( $session->query_safe(
				"BEGIN; $claim FROM idem_register('mail.confirm'); ROLLBACK"),
			'claimed', "$database: nothing is known before");
		$new->command_ok(
			[
				'pg_restore', '-e', '--data-only', '-d', $database,
				"$dump.custom"
			],
			"$database: restored");
		is($session->query_safe($claim),
			'duplicate', "$database: a session learns what was restored");
		$session->quit;
	});

# Check the answers in a restored database; what is known of those records
# that may expire, batch by batch.
sub check_answers
{
	my ($database, $when, %known) = @_;
	my $batches = join ',', sort keys %known;

	is( $new->safe_psql(
			$database, qq{
		$path
		SET ROLE inventory;
		SELECT DISTINCT idem_claim(b || ' plain', 'inventory.reserve'),
			   idem_claim(b || $odd, 'inventory.reserve'),
			   idem_claim('$uuid' || left(md5(b), 12), 'inventory.reserve'),
			   idem_claim(b || ' content', 'inventory.reserve', '\\x01'),
			   idem_result(b || ' result', 'inventory.reserve')
		FROM unnest('{$batches}'::text[]) b}),
		'duplicate|duplicate|duplicate|duplicate|{"shelf": 7}',
		"$database: claims are duplicates $when");
	is( $new->safe_psql(
			$database, qq{
		$path
		SET ROLE mail;
		SELECT DISTINCT (idem_begin(b || ' half', 'mail.confirm')).outcome,
			   (idem_begin(b || ' leased', 'mail.confirm')).outcome
		FROM unnest('{$batches}'::text[]) b}),
		'needs_reconciliation|in_progress',
		"$database: unfinished attempts are as they were $when");
	is( $new->safe_psql(
			$database, qq{
		$path
		SET ROLE mail;
		BEGIN;
		SELECT b, idem_claim(b || ' plain', 'mail.confirm'),
			   (idem_begin(b || ' done', 'mail.confirm')).outcome,
			   (idem_begin(b || ' undone', 'mail.confirm')).attempt
		FROM unnest('{$batches}'::text[]) b;
		ROLLBACK}),
		join("\n", map { "$_|$known{$_}|$known{$_}|" . ($known{$_} eq 'duplicate' ? 2 : 1) } sort keys %known),
		"$database: finished ones are known as they should be $when");
	return;
}

# Before anything else, the old cluster hands out many transaction ids.
$old->safe_psql(
	'postgres', q{
	CREATE DATABASE shop;
	DO $$
	BEGIN
		FOR i IN 1 .. 3000 LOOP
			PERFORM pg_current_xact_id();
			COMMIT;
		END LOOP;
	END $$});
# The first table that pg_dump locks.
$old->safe_psql('shop', 'CREATE TABLE stock_item ()');
$old->safe_psql('shop', "$create_extension; $grant");
shop(q{
	SET ROLE inventory;
	SELECT idem_register('inventory.reserve', retention => '1 year',
						 lease => '1 hour');
	SET ROLE mail;
	SELECT idem_register('mail.confirm');
	-- a number that nobody gets
	BEGIN;
	SELECT idem_register('nobody');
	ROLLBACK});
fill('fresh');

# In a schema that is not in the search_path, all works under full names.
is( $old->safe_psql(
		'shop', q{
	SET search_path = '';
	BEGIN;
	SELECT "In box".idem_claim('fresh plain', 'mail.confirm');
	SELECT state FROM "In box".idem_status('fresh half', 'mail.confirm');
	SELECT state FROM "In box".idem_inbox WHERE message_id::text = 'fresh half';
	SELECT replace(resolve, '?', 'complete') FROM "In box".idem_attention
	WHERE message_id::text = 'fresh half' \gexec
	SELECT state FROM "In box".idem_status('fresh half', 'mail.confirm');
	ROLLBACK}),
	"duplicate\nneeds_reconciliation\nneeds_reconciliation\nt\ncompleted",
	'a schema that is not in the search_path');

# Four segments in a group, a fifth, and rows, one of which hides a packed record.
shop(q{SELECT idem_claim('forgotten', 'mail.confirm');} . pass_days_sql(10));
foreach my $batch (qw(second third fourth fifth))
{
	fill($batch);
	shop(pass_days_sql());
}
fill('rows');
shop(q{SELECT idem_forget('forgotten', 'mail.confirm')});
is(shop('SELECT count(*), count(group_id) FROM idem_segments'), '5|4', 'there is history');

# The dump is restored long after it was taken.
shop(outage_sql(400));
my $contents = contents($old, 'shop');
$old->command_ok([ qw(pg_dump -d shop --inserts -f), "$dump.inserts" ], 'dump with INSERTs');
$old->command_ok([ qw(pg_dump -d shop -Fc -f), "$dump.custom" ], 'custom dump');

# A dump has its snapshot before it has locked all tables.  Here it waits for
# one, while records are packed and expired.
my $alter = $old->background_psql('shop');
$alter->query_safe('BEGIN; LOCK TABLE stock_item');
my $late = IPC::Run::start([ 'pg_dump', '-d', $old->connstr('shop'), '-f', "$dump.sql" ]);
IdemTest::poll($old, q{SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'relation' AND NOT granted)});
is(shop(pass_days_sql(15) . q{SELECT idem_seen('rows plain', 'mail.confirm')}), 'f', 'maintenance overtakes a dump');
$alter->quit;
ok($late->finish, 'plain dump');

foreach my $way (sort keys %restore)
{
	my %known = map { $_ => 'duplicate' } qw(fresh second fifth rows);

	$new->safe_psql('postgres', "CREATE DATABASE $way");
	$restore{$way}->($way);
	is(contents($new, $way), $contents, "$way: all of it is there");
	is( $new->safe_psql(
			$way, qq{
		$path
		SET ROLE inventory;
		SELECT idem_claim('fresh plain', 'stock.count');
		RESET ROLE;
		SELECT idem_claim('forgotten', 'mail.confirm');
		SELECT consumer_id, name, owner FROM idem_consumer ORDER BY 1}),
		join("\n", 'claimed', 'claimed', '1|inventory.reserve|inventory', '2|mail.confirm|mail', '4|stock.count|inventory'),
		"$way: consumers keep their numbers, a new one gets the next");

	$new->safe_psql($way, $path . pass_days_sql(3));
	check_answers($way, 'on day 13', %known);

	# Maintenance in mid-restore may restart the retention.
	next if $way eq 'worker';
	$new->safe_psql($way, $path . pass_days_sql(2));
	check_answers($way, 'on day 15', %known, fresh => 'claimed');
}

# Packed text is not converted by a dump.
$new->safe_psql('postgres', "CREATE DATABASE $_->[0] ENCODING $_->[1] TEMPLATE template0")
  foreach [qw(latin LATIN1)], [qw(unicode UTF8)], [qw(back LATIN1)];
my $utf8 = q{SET client_encoding = 'UTF8';};
$new->safe_psql('latin', 'CREATE EXTENSION idem_inbox');
my @ids;
foreach my $copy ([qw(latin unicode)], [qw(unicode back)])
{
	my ($from, $to) = @$copy;

	push @ids, "größe $from";
	$new->safe_psql($from, qq{$utf8 SELECT idem_claim('$ids[-1]', 'café'), idem_finish('{"é": "ÿ"}'); SELECT idem_pack()});
	$new->safe_psql($from, qq{$utf8 SELECT idem_claim('€', 'café'); SELECT idem_pack()}) if $from eq 'unicode';
	$new->command_ok([ qw(pg_dump -Fc -d), $from, '-f', "$dump.custom" ], "$from: dumped");
	$new->command_ok([ qw(pg_restore -e -d), $to, "$dump.custom" ], "$to: restored");
	is( $new->safe_psql($to, qq{
			$utf8
			SELECT message_id, result, idem_claim(message_id::text, consumer) FROM idem_inbox ORDER BY 1;
			SELECT * FROM idem_check()}),
		join("\n", map { qq{$_|{"é": "ÿ"}|duplicate} } @ids), "$to: ids and results are the same text");
}

$_->stop foreach ($old, $new);
done_testing();
