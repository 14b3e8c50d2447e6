# Dead letters, mismatches and unsent messages of the release in $RELEASE_DIR, in
# each of its editions: they arrive whole, and take effect once when they are
# replayed.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemPortable;
use IdemRelease qw(as copy_of dump_of is_served first_position release_before restore switch_to_this_build);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"), 'idem_inbox.worker = off', 'log_statement = none' ]);
my %has = map { $_ => 1 } split ' ', $ENV{RELEASE_LAYOUT};
my %install = (extension => 'CREATE EXTENSION idem_inbox;');
my %update = (extension => 'ALTER EXTENSION idem_inbox UPDATE', portable => IdemPortable::script());
$install{extension} .= 'GRANT EXECUTE ON FUNCTION idem_attention_after TO operator;' unless $has{packed};
$install{portable} = slurp_file("$ENV{RELEASE_DIR}/src/portable/idem_inbox.sql") if $has{portable};

# Each round leaves the same letters.  The payload of a letter is its id.
sub fill_sql
{
	my ($round) = @_;
	my $dismiss = release_before('2.0') ? "idem_resolve('$round-dismissed', 'c', 'dismiss')" : "idem_settle('$round-dismissed', 'c', 'letter', 'dismiss')";
	my $admit = release_before('3.0') ? "idem_forget('$round-processed', 'c')" : "idem_settle('$round-processed', 'c', 'letter', 'replay')";
	my $sql = qq{
		SELECT idem_dead(id, 'c', 'no address', to_jsonb(id))
		FROM unnest('{$round-replayed,$round-resent,$round-dismissed,$round-processed}'::text[]) id;
		SELECT idem_dead('$round-empty', 'c', 'no payload');
		SELECT $dismiss, $admit;
		SELECT idem_claim('$round-processed', 'c');
		SELECT idem_claim('$round-reused', 'c', 'first');
		SELECT idem_claim('$round-reused', 'c', 'second');};

	$sql .= qq{SELECT idem_dead_position('$round', 8, 'c', 'unreadable', '"position"'} . first_position() . ');' if $has{portable};
	$sql .= qq{
		SELECT idem_begin('$round-attempt', 'c');
		SELECT idem_dead_attempt('$round-attempt', 'c', 1, 'declined', '"attempt"');
		SELECT idem_dead('$round-reused', 'c', 'id reused', '"second content"');
		SELECT idem_dead('$round-reused', 'c', 'id reused', '"third content"');
		BEGIN;
		SELECT idem_claim('$round-sender', 'c');
		SELECT idem_send('q', '\\x00ff', '{"n": 1}'), idem_send('q', '');
		COMMIT;} if $has{packed};
	return $sql;
}

# An update settles the letters whose messages have been processed since, and keeps their payloads.
my $contents = q{
	SELECT reason, message_id, consumer, since, deliveries, role, error, payload FROM idem_attention
	WHERE message_id::text NOT LIKE '%-processed';}
  . ($has{packed} ? q{
	SELECT message_id, consumer, error, payload, since,
		   CASE WHEN message_id::text NOT LIKE '%-processed' THEN settled_at END FROM idem_dead_letters;
	SELECT id, consumer_id, message_id, stored_at, destination, body, headers FROM idem_outbox;} : '');

# Before 1.2, users granted each function themselves.
my $grant = $has{packed}
  ? q{SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator');}
  : q{GRANT EXECUTE ON FUNCTION idem_claim, idem_dead TO app; GRANT EXECUTE ON FUNCTION idem_resolve TO operator;
	  GRANT SELECT ON idem_attention, idem_quarantine TO operator;};

# A restore installs the newest extension, and brings only the grants of the dump.
sub regrant
{
	my ($database) = @_;

	is(as($node, 'app', $database, q{SELECT idem_claim('old-reused', 'c')}), 'duplicate', "$database: the old grants work");
	$node->safe_psql($database, q{SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator')});
	return;
}

sub check_letters
{
	my ($database, @rounds) = @_;
	my $ids = sub { my ($kind) = @_; return 'unnest(ARRAY[' . join(', ', map { "'$_-$kind'" } @rounds) . ']) id' };
	my $take = q{SELECT message_id, payload #>> '{}' = message_id, body IS NULL, reason FROM idem_retry_take('c', 100) ORDER BY 1};

	is(as($node, 'operator', $database, q{SELECT DISTINCT state FROM idem_attention WHERE reason = 'given up'}),
		'parked', "$database: the letters are parked");
	is(as($node, 'app', $database, "SELECT DISTINCT idem_claim(id, 'c') FROM " . $ids->('replayed')),
		'duplicate', "$database: a copy is a duplicate");

	my $resend = "SELECT DISTINCT idem_claim(id, 'c') FROM " . $ids->('resent');
	is( as($node, 'operator', $database, "SELECT DISTINCT idem_settle(id, 'c', 'letter', 'forget') FROM " . $ids->('resent')) . ' '
		  . as($node, 'app', $database, "$resend; $resend"),
		't claimed duplicate', "$database: a letter that is forgotten and sent again is processed once");
	is(as($node, 'app', $database, $take), '', "$database: nothing is retried unasked");

	is(as($node, 'operator', $database, q{SELECT idem_replay('c', ARRAY(SELECT message_id::text FROM idem_attention WHERE reason = 'given up'))}),
		scalar @rounds, "$database: only unprocessed messages with a payload are replayed");
	is(as($node, 'app', $database, $take), join(' ', map { "$_-replayed|t|t|no address" } sort @rounds),
		"$database: they return with their payloads");
	my $retry = "SELECT DISTINCT idem_claim_retry(id, 'c') FROM " . $ids->('replayed');
	is( as($node, 'app', $database, "BEGIN; $retry; ROLLBACK; $retry; $retry; SELECT DISTINCT idem_claim(id, 'c') FROM " . $ids->('replayed')),
		'claimed claimed duplicate duplicate', "$database: and take effect once");
	is(as($node, 'app', $database, "SELECT DISTINCT idem_claim_retry(id, 'c') FROM " . $ids->($_)),
		'duplicate', "$database: a letter that was $_ is not retried")
	  foreach qw(dismissed processed resent);
	is( as($node, 'operator', $database, q{SELECT DISTINCT regexp_replace(message_id::text, '^[a-z]+', '') FROM idem_attention ORDER BY 1}),
		join(' ', $has{packed} ? '-attempt' : (), '-empty -reused', $has{portable} ? '@8' : ()), "$database: the others stay listed");
	is(as($node, 'app', $database, q{SELECT idem_fail('failed', 'c', 'timeout', 'body')}), 't', "$database: new failures are stored");
	IdemTest::letters_are_legal($node, $database);
	return;
}

sub check_unsent
{
	my ($database, @rounds) = @_;
	my $messages = q{1|\x00ff |\x};

	is(as($node, 'app', $database, q{SELECT headers -> 'n', body FROM idem_unsent_ready('old-sender', 'c')}),
		$messages, "$database: a claim's messages are in order");
	is( as($node, 'app', $database, q{
			CREATE TEMP TABLE taken AS SELECT * FROM idem_unsent_take('c', older_than => '0');
			SELECT headers -> 'n', body FROM taken;
			SELECT idem_unsent_fail(id, 'refused') FROM taken LIMIT 1;
			SELECT idem_sent(array_agg(id)) FROM taken;
			BEGIN; SELECT idem_claim('text', 'c'), idem_send_text('q', 'body') IS NOT NULL; ROLLBACK}),
		join(' ', ($messages) x @rounds, 't', 2 * @rounds, 'claimed|t'), "$database: a sweeper takes each message once");
	return;
}

my (%before, %dumps);
$node->safe_psql('postgres', 'CREATE ROLE app; CREATE ROLE operator IN ROLE app');
foreach my $edition (sort keys %install)
{
	$node->safe_psql('postgres', "CREATE DATABASE $edition");
	$node->safe_psql($edition, $install{$edition} . $grant . q{SELECT idem_register('c', owner => 'app');}
		  . fill_sql('old') . ($has{packed} ? 'SELECT idem_pack();' : '') . fill_sql('recent'));
	$before{$edition} = $node->safe_psql($edition, $contents);
	$dumps{$edition} = dump_of($node, $edition);
	$node->safe_psql('postgres', "CREATE DATABASE ${edition}_idle TEMPLATE $edition");
}
isnt(as($node, 'NONE', 'extension', 'SELECT count(*) FROM idem_segments'), 0, 'some records are packed') if $has{packed};

switch_to_this_build($node);

if (is_served())
{
	my $late = copy_of($node, 'extension', 'late');

	IdemTest::same_lines($node->safe_psql($late, $contents), $before{extension}, 'contents before the update');
	check_letters($late, qw(old recent));
	check_unsent($late, qw(old recent));
}

foreach my $edition (sort keys %install)
{
	my $restored = restore($node, "${edition}_restored", $dumps{$edition});

	$edition eq 'extension' ? regrant($restored) : $node->safe_psql($restored, $update{$edition});
	$node->safe_psql($edition, $update{$edition});
	foreach my $database ($edition, $restored, restore($node, "${edition}_updated_restored", dump_of($node, $edition)))
	{
		IdemTest::same_lines($node->safe_psql($database, $contents), $before{$edition}, "$database: contents");
		check_letters($database, qw(old recent));
		check_unsent($database, qw(old recent)) if $has{packed};
	}
}

# Before 1.3, the record of an open letter expired like any other, and a claim did not
# settle the letter.  Here no retry loop or replay touches the letters first.
# A copy runs only a letter without a payload.
foreach my $edition (sort keys %install)
{
	my $restored = restore($node, "${edition}_expired", $dumps{$edition});

	$node->safe_psql($restored, $update{$edition}) if $edition eq 'portable';
	$node->safe_psql("${edition}_idle", $update{$edition});
	foreach my $database ("${edition}_idle", $restored)
	{
		# No update runs on the extension's restored letters, so maintenance settles them.
		my $maintain = $database eq 'extension_expired' ? "SELECT idem_maintain() \\gset\n" x 12 : '';

		is( as($node, 'NONE', $database, qq{
				SELECT idem_forget('old-empty', 'c'); SELECT idem_claim('old-empty', 'c');
				$maintain SELECT count(*) FROM idem_attention WHERE message_id = 'old-empty'}),
			't claimed 0', "$database: the first claim settles a letter");
		$node->safe_psql($database,
			"SELECT idem_maintain(), idem_pack();\nSELECT idem_age('10 days');\n" x 4
			  . "SELECT idem_maintain();\n" x 12);
		is( as($node, 'NONE', $database, q{
				SELECT idem_seen('old-reused', 'c'), idem_claim('old-replayed', 'c');
				SELECT idem_replay('c', ARRAY['old-replayed', 'recent-replayed', 'old-empty']);
				SELECT idem_claim_retry('old-replayed', 'c'); SELECT idem_claim_retry('old-replayed', 'c');
				SELECT idem_claim('old-replayed', 'c')}),
			'f|duplicate 2 claimed duplicate duplicate',
			"$database: an open letter and its record outlast the retention");
		is(as($node, 'NONE', $database, q{SELECT outcome FROM idem_begin('old-attempt', 'c')}),
			'duplicate', "$database: a two-phase one too")
		  if $has{packed};
	}
}

$node->stop;
done_testing();
