# idem_deliver() and its companions in both editions: random bytes, other encodings,
# the production checklist, waits, prepared transactions and a synchronous standby.
# sql/deliver.sql has the rest.  RANDOM_SEED selects other bytes.
#
# Subject: letter
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $seed = $ENV{RANDOM_SEED} || 1;
srand $seed;
note "RANDOM_SEED=$seed";

my $node = IdemTest::new_node('main',
	extension => 0,
	init => { allows_streaming => 1, extra => [ '--encoding=UTF8', '--locale=C' ] },
	conf => [ 'max_prepared_transactions = 2', 'shared_buffers = 32MB', 'log_statement = none' ]);
my $database;

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($database, $query);
}

# The output and the messages of a consumer's session.
sub as_app
{
	my ($query) = @_;
	my (undef, $output, $messages) = $node->psql($database, $query, extra_params => [ '-U', 'app' ]);

	return $output . $messages;
}

sub create_inbox
{
	my ($edition, $encoding) = @_;

	$database = lc "${edition}_$encoding";
	$node->safe_psql('postgres', "CREATE DATABASE $database ENCODING '$encoding' TEMPLATE template0");
	if ($edition eq 'portable')
	{
		IdemPortable::install($node, $database);
		sql('UPDATE idem_setting SET auto_register = false, require_finish = true');
	}
	else
	{
		sql('CREATE EXTENSION idem_inbox');
	}
	sql(q{SELECT idem_grant('app', 'consumer'), idem_register('c', owner => 'app'), idem_register('theirs')});
	return;
}

# Pieces that break text, JSON or an escape format, joined at random.
my @pieces = (
	"\0", "\xff", "\xc3", "\xc3\xa9", "\xe6\x97\xa5", "\xed\xa0\x80", "\xef\xbb\xbf", "\n", "\x01",
	qw(\\ \\\\ \\x \\x7b7d \\u0000 \\ud800 \\udc00 \\u65e5 " ' { } [ ] : % 1e99999 a substitute: $idem_existing),
	'Error: ', '{"a": "', '"}');

sub random_bytes
{
	my $bytes = join '', map { rand() < 0.1 ? chr rand 256 : $pieces[ rand @pieces ] } 1 .. rand 6;

	return 'NULL::bytea' if rand() < 0.05;
	$bytes x= 600 if rand() < 0.1;
	$bytes = qq({"h": "$bytes"}) if rand() < 0.4;
	return "'\\x" . unpack('H*', $bytes) . "'::bytea";
}

sub check_random_bytes
{
	my $count = 60;
	my $rows = join ",\n", map { "($_, " . join(', ', map { random_bytes() } 1 .. 6) . ')' } 1 .. $count;

	# The number keeps the ids apart, so each message must get a letter of its own.
	is( as_app(qq{
			SELECT count(*) FROM (VALUES $rows) m(n, id, body, headers, key, reason, code)
			WHERE idem_defer(id || convert_to(' ' || n, 'UTF8'), 'c', body, idem_text(headers), idem_text(key),
							 CASE n % 2 WHEN 0 THEN 'new' ELSE 'redelivered' END, idem_text(reason), idem_text(code),
							 (ARRAY['bytes', 'json', 'none'])[1 + n % 3]) IN ('stored', 'parked')}),
		$count, "$database: no bytes make idem_defer() fail");
	is( sql(qq{
			SELECT coalesce(body, '') FROM (VALUES $rows) m(n, id, body)
			EXCEPT ALL SELECT body FROM idem_dead_letters}),
		'', 'and every body is stored');
	sql(q{SELECT idem_replay('c')});
	like(as_app(q{SELECT idem_defer(message_id, 'c', body, headers, origin => 'stored') FROM idem_take('c');} x 5),
		qr/\A(stored\n?){5}\z/, 'stored ones can be taken');
	sql('SELECT idem_reset()');
	return;
}

# Large headers have a body parked in the same way as a large one.  It has 7 MB as a payload.
sub check_parking_memory
{
	my $megabytes = sql(<<~'SQL');
		BEGIN;
		CREATE FUNCTION note_memory() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
		BEGIN
			PERFORM set_config('test.bytes', sum(total_bytes)::text, false) FROM pg_backend_memory_contexts;
			RETURN NEW;
		END $$;
		CREATE TRIGGER note_memory BEFORE INSERT ON idem_letter FOR EACH ROW EXECUTE FUNCTION note_memory();
		SELECT idem_defer('big', 'c', decode(repeat('00', 1835008), 'hex'), repeat('h', 1048576)) \gset
		SELECT current_setting('test.bytes')::bigint >> 20;
		ROLLBACK;
		SQL

	cmp_ok($megabytes, '<', 85, "$database: parking makes few copies ($megabytes MB)");
	return;
}

# The argument is an expression for what becomes of an e with an acute accent.
sub check_foreign_headers
{
	my ($accented) = @_;

	is(sql(<<~'SQL' =~ s/ACCENTED/$accented/r), "stored\nt", "$database: a foreign character costs no other header");
		BEGIN;
		SELECT idem_deliver('h', 'c', 'x', origin => 'redelivered', headers =>
			'{"tenant": "\u0061cme", "city": "\u00e9", "\u65e5": ["5 \u20AC", "\ud83d\ude00 \u0000 \\u20ac \""]}');
		SELECT headers = jsonb_build_object('tenant', 'acme', 'city', ACCENTED,
											'\u65e5', ARRAY['5 \u20AC', '\ud83d\ude00 \u0000 \u20ac "'])
		FROM idem_letter;
		ROLLBACK;
		SQL
	return;
}

$node->safe_psql('postgres', q{
	CREATE ROLE app LOGIN;
	ALTER ROLE app SET idem_inbox.auto_register = off});

foreach my $edition ('extension', 'portable')
{
	create_inbox($edition, 'SQL_ASCII');
	check_random_bytes();
	check_foreign_headers(q{'\u00e9'});

	create_inbox($edition, 'LATIN1');
	check_random_bytes();
	check_foreign_headers('chr(233)');
	is( as_app(q{
			BEGIN;
			SELECT idem_claim(chr(233), 'c', idem_fingerprint(to_jsonb(chr(233)))), idem_complete();
			COMMIT;
			SELECT idem_deliver(bytea '\xc3a9', 'c', '\x22c3a922', fingerprint => 'json'),
				   idem_deliver(bytea '\xe697a5', 'c', '')}),
		"claimed|t\nduplicate|parked", 'bytes are UTF-8, and an id that the database lacks is parked');

	create_inbox($edition, 'UTF8');
	check_random_bytes();
	check_parking_memory();

	is( as_app(q{
			BEGIN; SELECT idem_deliver('m', 'c', 'x'); SELECT idem_done(); COMMIT;
			SELECT idem_defer('f', 'c', 'x');
			SELECT count(*), current_setting('lock_timeout') FROM pg_cursors}),
		"claimed\nt\nstored\n0|0", 'under the checklist, and nothing stays in the session for a pooler to pass on');
	is(sql('SELECT role FROM idem_letter'), 'app', "the letter names the consumer's role");
	like(as_app("SELECT $_"), qr/permission denied for consumer "theirs"/, "another role's consumer: $_")
	  foreach map { ("idem_deliver($_)", "idem_defer($_)") } "NULL, 'theirs', 'x'",
	  "'m', 'theirs', 'x', origin => 'redelivered'", "'m', 'theirs', 'x', origin => 'stored'";
	like(as_app(q{SELECT idem_take('theirs')}), qr/permission denied for consumer/, 'nor can it take');
	like(as_app(q{SELECT idem_defer('m', 'misspelled', 'x')}), qr/is not registered/, 'an unknown consumer');

	like(as_app($_), qr/HINT:  Send BEGIN before idem_deliver\(\), and idem_done\(\) after/,
		"$edition: require_finish does not advise idem_complete(): $_")
	  foreach q{SELECT idem_deliver('p', 'c', 'x')}, q{BEGIN; SELECT idem_deliver('p', 'c', 'x'); COMMIT};

	# These get past the portable edition's cursor, so only require_finish stops the commit there.
	like(as_app(qq{BEGIN; SELECT idem_deliver('p', 'c', 'x'); $_; COMMIT}),
		qr/ERROR:  cannot commit while a delivery is unfinished/, "$edition: the commit is refused after $_")
	  foreach 'CLOSE ALL', 'SAVEPOINT s; SELECT idem_done(); ROLLBACK TO s';

	like(as_app(q{BEGIN; SELECT idem_deliver('p', 'c', 'x'), idem_complete(); PREPARE TRANSACTION 'p'}),
		qr/ERROR:  cannot (commit|PREPARE)/, 'PREPARE needs idem_done()');
	is(as_app(q{BEGIN; SELECT idem_deliver('p', 'c', 'x'), idem_done(); PREPARE TRANSACTION 'p'}),
		'claimed|t', 'and works after it');
	like(as_app(q{SELECT idem_deliver('p', 'c', 'x', time_limit => '50 ms')}),
		qr/due to lock timeout/, 'the time limit ends the wait for another copy');
	is(as_app(q{COMMIT PREPARED 'p'; SELECT idem_deliver('p', 'c', 'x')}), 'duplicate', 'which then commits');
}

# The stated limit, with the bytes that take most room.
$database = 'extension_utf8';
is(as_app(q{SELECT idem_defer('large', 'c', decode(repeat('00', 60 * 1024 * 1024), 'hex'))}),
	'parked', 'a body of 60 MB');

$node->safe_psql("${_}_utf8", q{SELECT idem_begin('mail', 'c')}) foreach qw(extension portable);

# These commits reach no standby, so no answer about their messages may be given.
$node->append_conf('postgresql.conf', q{synchronous_standby_names = 'absent'});
$node->restart;
foreach my $edition ('extension', 'portable')
{
	$database = "${edition}_utf8";
	sql(q{
		SET synchronous_commit = local;
		SELECT idem_deliver('done', 'c', 'x'), idem_done(), idem_deliver('kept', 'c', 'x', origin => 'redelivered');
		SELECT idem_complete('mail', 'c')});
	foreach my $call (q{idem_deliver('done', 'c', 'x')}, q{idem_defer('done', 'c', 'x')},
		q{idem_receive('done', 'c', 'x')}, q{idem_receive('kept', 'c', 'x')}, q{idem_fail('done', 'c', 'why', 'x')},
		q{idem_dead('done', 'c', 'why')}, q{idem_complete('mail', 'c')},
		q{idem_deliver('kept', 'c', 'x', origin => 'redelivered')})
	{
		my $session = $node->background_psql($database, on_error_stop => 0);

		$session->query_until(qr/started/, "\\echo started\nSELECT $call;\n");
		IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'});
		is(sql(q{SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'}),
			't', "$edition: $call waits for the standby");
		$session->query('');
		$session->quit;
	}
}

$node->stop;
done_testing();
