# What states.sql leaves in each edition of the release in $RELEASE_DIR arrives whole, in
# place and by dump, and goes on as it would have there.  Run by test/upgrade/run.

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
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"),
		'idem_inbox.worker = off', 'log_statement = none' ]);
my %install = (
	extension => 'CREATE EXTENSION idem_inbox',
	portable => slurp_file("$ENV{RELEASE_DIR}/src/portable/idem_inbox.sql"));
my %update = (extension => 'ALTER EXTENSION idem_inbox UPDATE', portable => IdemPortable::script());

# Version 2.0 has retired idem_retry_next().
my $has_retry_next = release_before('2.0');
my $states = slurp_file("$FindBin::RealBin/states.sql");
$states =~ s/idem_retry_next\('c'\)/idem_retry_take('c', 1, '0')/g unless $has_retry_next;
$states =~ s/'"position"'\K/first_position()/e;
# From 3.0 on, other content replaces a letter's only if an operator adopts it.
$states .= q{SELECT idem_settle(message_id, consumer, entry, 'adopt') FROM idem_attention WHERE message_id = 'superseded' AND reason = 'mismatch';}
  unless release_before('3.0');

# The released columns.  When a held message is looked at again is left to the new version.
# Before 3.0, the record of an open letter was called completed.  Before 3.1, an unsent message showed no payload.
my $contents = q{
	SELECT fact FROM (
		SELECT (reason, message_id, consumer, since, attempt, deliveries, role, error, CASE WHEN reason <> 'unsent' THEN payload END,
				failures, entry, CASE WHEN consumer <> 'lost' THEN (state, due_at) END)::text
		FROM idem_attention
		UNION ALL SELECT (message_id, consumer, error, payload, since, settled_at, state, failures,
						  due_at, body, headers)::text FROM idem_dead_letters
		UNION ALL SELECT (id, consumer_id, message_id, stored_at, destination, body, headers, stream,
						  stream_position, failures, error, parked)::text FROM idem_outbox
		UNION ALL SELECT (consumer, message_id, replace(state, 'stored', 'completed'), received_at, completed_at, attempt,
						  fingerprint, result)::text FROM idem_inbox
		UNION ALL SELECT (stream, consumer, stream_position)::text FROM idem_streams
		UNION ALL SELECT (resolved_at, consumer, message_id, action)::text FROM idem_resolution
	) facts(fact) ORDER BY fact COLLATE "C"};

# For each letter: its states in idem_dead_letters, what a copy from the broker is, and
# what the retry loop gets unasked (the body, the headers and the number of earlier tries).
my %letters = (
	'attempt' => [ 'parked', 'duplicate' ],
	'closed' => [ 'settled', 'claimed' ],
	'dismissed' => [ 'settled', 'duplicate' ],
	'forgotten' => [ 'parked', 'duplicate' ],
	'last try' => [ 'parked', 'duplicate' ],
	'mismatch' => [ 'mismatch', 'duplicate' ],
	'no body' => [ 'parked', 'claimed' ],
	'offered' => [ 'retrying', 'claimed', 'offered||1' ],
	'parked' => [ 'parked', 'duplicate' ],
	'payload' => [ 'parked', 'duplicate' ],
	'position@8' => [ 'parked', undef ],
	'replayed' => [ 'retrying', 'duplicate', 'replayed||1' ],
	'retrying' => [ 'retrying', 'duplicate', '\000\377|{"trace": "a"}|1' ],
	'settled' => [ 'settled', 'duplicate' ],
	'superseded' => [ 'retrying,superseded', 'duplicate', 'second||1' ],
	'taken' => [ 'retrying', 'duplicate', 'taken||2' ]);

# The letters that have a value in this column, and these values as a query prints them.
sub letters_with
{
	my ($column) = @_;
	my @ids = grep { defined $letters{$_}[$column] } sort keys %letters;

	return (\@ids, join ' ', map { "$_|$letters{$_}[$column]" } @ids);
}

# Calls a claim function for each id, and prints the given columns of id and outcome.
sub claim_sql
{
	my ($function, $columns, @ids) = @_;
	my $list = join ',', @ids;

	return "SELECT $columns FROM unnest('{$list}'::text[]) id, $function(id, 'c') outcome;";
}

sub check_letters
{
	my ($database, $is_updated) = @_;
	my $app = sub { return as($node, 'app', $database, "@_") };

	# A release before 3.0 lets a copy run a parked letter whose record was forgotten.
	local $letters{forgotten}[1] = $is_updated || !release_before('3.0') ? $letters{forgotten}[1] : 'claimed';
	my ($copies, $outcomes) = letters_with(1);
	my ($due, $retries) = letters_with(2);
	my $take = $is_updated || !$has_retry_next ? q{idem_retry_take('c', 100)} : q{idem_retry_next('c', 100)};
	my @replayable = ('forgotten', 'last try', 'parked', 'payload');

	is( as($node, 'NONE', $database, q{
			SELECT message_id::text, string_agg(state, ',' ORDER BY state)
			FROM idem_dead_letters GROUP BY 1 ORDER BY 1}),
		(letters_with(0))[1], "$database: the letters have their states");
	is($app->('BEGIN;', claim_sql('idem_claim', '*', @$copies), 'ROLLBACK'),
		$outcomes, "$database: copies from the broker");
	is( $app->(q{
			SELECT idem_claim_position('position', 8, 'c'), idem_claim('mismatch', 'c', 'second')}),
		'duplicate|mismatch', "$database: a skipped position, and a reused id");

	is($app->("SELECT message_id, encode(body, 'escape'), headers, failures FROM $take ORDER BY 1"),
		$retries, "$database: a retry loop gets the due letters");
	is($app->((claim_sql('idem_claim_retry', 'DISTINCT outcome', @$due)) x 2),
		'claimed duplicate', "$database: they take effect once");
	is( $app->(q{
			SELECT idem_claim('superseded', 'c', 'second'), idem_claim('retrying', 'c', 'other')}),
		'duplicate|mismatch', "$database: with the fingerprint of their content");

	is( as($node, 'operator', $database, q{SELECT idem_replay('c')}) . ' '
		  . $app->("SELECT message_id FROM $take ORDER BY 1"),
		"4 @replayable", "$database: a replay offers the parked messages that have content");
	is( $app->(claim_sql('idem_claim_retry', 'DISTINCT outcome', @replayable),
			claim_sql('idem_claim', 'DISTINCT outcome', @replayable),
			claim_sql('idem_claim_retry', 'DISTINCT outcome', qw(closed dismissed settled))),
		'claimed duplicate duplicate', "$database: they take effect once, and settled ones never");
	is( as($node, 'operator', $database, q{
			SELECT message_id, idem_settle(message_id, consumer, entry, 'dismiss')
			FROM idem_attention WHERE consumer = 'c' AND message_id NOT IN ('retrying', 'superseded')
			ORDER BY message_id::text}),
		'attempt|t mismatch|t no body|t position@8|t', "$database: an operator settles the others");
	return;
}

# Publishes what is due, and returns the bodies in order.
sub sweep
{
	my ($database, $consumer) = @_;

	return as($node, 'app', $database, qq{
		CREATE TEMP TABLE taken AS SELECT * FROM idem_unsent_take('$consumer', older_than => '0');
		SELECT encode(body, 'escape') FROM taken;
		SELECT idem_sent(ARRAY(SELECT id FROM taken)) \\g /dev/null
		DROP TABLE taken;} x 3);
}

sub check_unsent
{
	my ($database, $is_updated) = @_;

	$node->safe_psql($database, q{SELECT idem_age('1 day')});
	is(sweep($database, $_), '1 2 3', "$database: the $_ messages leave in order")
	  foreach qw(fresh failing);
	is(sweep($database, $_), '', "$database: the $_ queue waits for its first message")
	  foreach qw(leased parked stream);
	$node->safe_psql($database, q{
		SELECT idem_sent(ARRAY[id]) FROM idem_outbox JOIN idem_consumer USING (consumer_id)
		WHERE name = 'leased' AND body = '1'});
	is(sweep($database, 'leased'), '2 3', "$database: a confirmation releases the held messages");
	as($node, 'operator', $database, q{SELECT idem_replay('parked'), idem_replay('stream')});
	is(sweep($database, $_), '1 2 3', "$database: so does a replay of the $_ queue")
	  foreach qw(parked stream);
	is(sweep($database, 'lost'), '3', "$database: a queue whose wake-up was lost is published")
	  if $is_updated;
	return;
}

sub check
{
	my ($database, $expected, $is_updated) = @_;

	IdemTest::same_lines($node->safe_psql($database, $contents), $expected, "$database: contents");
	is( as($node, 'app', $database, q{
			SELECT DISTINCT idem_claim(n, 'results', 'print'), idem_result(n, 'results')
				   = jsonb_build_object('order', n, 'body', repeat('Dune ', 100))
			FROM generate_series(1, 100) n}),
		'duplicate|t', "$database: packed records and their results");
	IdemTest::letters_are_legal($node, $database) if $is_updated;
	check_letters($database, $is_updated);
	check_unsent($database, $is_updated);
	return;
}

# Two sessions confirm the first two messages at once, so that each still sees the other's.
# Only 1.3 leaves the third held.
sub lose_wake_up
{
	my ($database) = @_;
	my $confirm = q{SELECT idem_sent(ARRAY[id]) FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = 'lost' AND body =};
	my $session = $node->background_psql($database);

	$session->query_safe("BEGIN; $confirm '1'");
	$node->safe_psql($database, "$confirm '2'");
	$session->query_safe('COMMIT');
	$session->quit;
	is($node->safe_psql($database, q{SELECT state FROM idem_attention WHERE consumer = 'lost'}),
		'held', "$database: the release has lost a wake-up")
	  if $ENV{RELEASE_LAYOUT} !~ /runner/;
	return;
}

my (%before, %dumps);
$node->safe_psql('postgres',
	'CREATE ROLE app; CREATE ROLE operator IN ROLE app; CREATE ROLE trusted');
foreach my $edition (sort keys %install)
{
	$node->safe_psql('postgres', "CREATE DATABASE $edition");
	$node->safe_psql($edition, $_)
	  foreach $install{$edition}, $states;
	lose_wake_up($edition);
	# A dump then names every routine of the release, private ones included.
	$node->safe_psql($edition, 'GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO trusted');
	$before{$edition} = $node->safe_psql($edition, $contents);
	$dumps{$edition} = dump_of($node, $edition);
	like($dumps{$edition}, qr/^GRANT ALL ON FUNCTION public\._idem_wake\w*\(.* TO trusted;$/m,
		"$edition: the dump has grants on private functions");

	# The expectations are the release's own behavior.
	check(copy_of($node, $edition, "${edition}_released"), $before{$edition}, 0);
}
is($node->safe_psql('extension', 'SELECT max(get_byte(data, 0)) FROM idem_history_block'),
	2, 'the history has blocks of format 2');

switch_to_this_build($node);
check(copy_of($node, 'extension', 'not_updated'), $before{extension}, 1) if is_served();

foreach my $edition (sort keys %install)
{
	my $restored = restore($node, "${edition}_restored", $dumps{$edition});

	# A restore installs the newest extension, and brings only the grants of the dump.
	$node->safe_psql($restored,
		$edition eq 'portable' ? $update{$edition} : q{SELECT idem_grant('app', 'consumer')});
	$node->safe_psql($edition, $update{$edition});
	my $again = restore($node, "${edition}_updated_restored", dump_of($node, $edition));
	check($_, $before{$edition}, 1) foreach $edition, $restored, $again;
}

$node->stop;
done_testing();
