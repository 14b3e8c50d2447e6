# Every column of every public view, and of every public function with output parameters, has an
# expected value.  For any two columns, some row tells them apart, so that a swap cannot pass.
#
# Subject: interface
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use JSON::PP qw(decode_json);
use Test::More;

# Values are compared as shown() prints them.  A time is its distance from now in hours, which
# the scenes arrange with idem_age().  A time within this hour is named after the last mark before it.
my $helpers = <<'SQL';
CREATE TABLE mark (name text, at timestamptz DEFAULT clock_timestamp());
CREATE TABLE outgoing (name text, id uuid);
CREATE FUNCTION shown(value anyelement) RETURNS text LANGUAGE sql AS 'SELECT value::text';
CREATE FUNCTION shown(value bytea) RETURNS text RETURN encode(value, 'escape');
CREATE FUNCTION shown(value uuid) RETURNS text RETURN (SELECT name FROM outgoing WHERE id = value);
CREATE FUNCTION shown(value interval) RETURNS text RETURN round(extract(epoch FROM value) / 3600) || ' h';
CREATE FUNCTION shown(value timestamptz) RETURNS text RETURN coalesce(
	nullif(shown(value - clock_timestamp()), '0 h'),
	(SELECT name FROM mark WHERE at <= value ORDER BY at DESC LIMIT 1));
SQL

# row SOURCE, COLUMN => VALUE, ...: the one row that FROM SOURCE returns, in a transaction that
# is rolled back.  A value is a string, a pattern, or a reference to what follows SELECT in a query
# for it.  The key -before gives statements to run first.
sub row
{
	my ($source, %expected) = @_;
	my $before = delete $expected{-before} // '';
	my ($subject) = "$source $before" =~ /(idem_\w+)/;

	return { subject => $subject, source => $source, before => $before, expected => \%expected };
}

my %session = (role => 'tester', application_name => 'shop', client_addr => '127.0.0.1');
my %attempt = (state => 'needs_reconciliation', received_at => '-3 h', attempt => 2, lease_until => '-2 h', fingerprint => 'print');
my %completed = (state => 'completed', received_at => '-4 h', completed_at => '-1 h', result => '"done"',
	-before => q{SELECT idem_complete('m', 'c', '"done"', 2); SELECT idem_age('1 h');});
my %letter = (message_id => 'm', body => 'two books', headers => '{"a": 1}', failures => 2);
my %unsent = (id => 'first', destination => 'queue', body => 'hello', headers => '{"a": 1}', message_id => 'm', stored_at => '-3 h');
my %keyed = (id => 'first', destination => 'queue', body => 'hello', message_id => \'id::text FROM outgoing');
my %line = (consumer => 'c', key => 'k', message_id => 'm1', held => 'false', state => 'retrying',
	cause => 'order * failed', since => '-3 h', due_at => '2 h');
my %failures = (times => 2, first_at => 'first rollback', last_at => 'last rollback');
my $subscribe = q{
	SELECT format('CREATE SUBSCRIPTION copy CONNECTION %L PUBLICATION streams WITH (enabled = false, create_slot = false)',
				  format('host=127.0.0.1 port=%s dbname=portable', current_setting('port'))) \gexec};

# A scene is a script, which runs on an empty inbox with the consumer c, and the rows to expect afterwards.
my @scenes = (
	[   q{
		SELECT idem_begin('m', 'c'), idem_abandon('m', 'c');
		SELECT idem_begin('m', 'c', 'print', '1 h');
		SELECT idem_claim('done', 'c'), idem_claim_position('s', 7, 'c', after => -1);
		SELECT idem_age('3 h');},
		row("idem_status('m', 'c')", %attempt),
		row("idem_status('m', 'c')", %completed),
		row("idem_inbox WHERE message_id = 'm'", %attempt, message_id => 'm', consumer => 'c', dead_letter => 'false'),
		row("idem_inbox WHERE message_id = 'm'", %completed),
		row("idem_inbox WHERE message_id = 'dead'", dead_letter => 'true', -before => "SELECT idem_dead('dead', 'c', 'bug');"),
		row("idem_takeover_next('c', 1, '5 h')",
			message_id => 'm', attempt => 3, received_at => '-3 h', claimed_by => qr/"application_name": "shop"/),
		row('idem_attention', %session, reason => 'lease ran out', message_id => 'm', consumer => 'c', since => '-3 h',
			age => '3 h', attempt => 2, entry => 'attempt 2', resolve => qr/idem_settle\('m', 'c', 'attempt 2', '\?'\)/),
		row("idem_begin('new', 'c')", outcome => 'claimed', attempt => 1),
		row("idem_claim_many(ARRAY['done'], 'c')", message_id => 'done', outcome => 'duplicate'),
		row("idem_claim_positions('s', '{8}', 'c', 7)", stream_position => 8, outcome => 'claimed'),
		row('idem_claims()', message_id => 'new', consumer => 'c', two_phase => 'true', -before => "SELECT idem_begin('new', 'c');"),
		row('idem_streams', stream => 's', consumer => 'c', stream_position => 7, updated_at => '-3 h'),
		row('(SELECT :records AS records) r', records => 1,
			-before => "CALL idem_forget_many('c', '-infinity', dry_run => true) \\gset\n"),
		row(q{idem_health() WHERE "check" = 'persistence'}, check => 'persistence', status => qr/^(error|warning)$/,
			detail => qr/idem_wakeup.*unlogged|unlogged.*idem_wakeup/i, hint => qr/SET LOGGED/,
			-before => 'ALTER TABLE idem_wakeup SET UNLOGGED;')
	],
	[   q{
		SELECT idem_fail('m', 'c', 'timeout', 'two books', '{"a": 1}');
		SELECT idem_age('2 h');
		SELECT count(*) FROM idem_retry_take('c');
		SELECT idem_fail('m', 'c', 'order 17 failed', NULL);
		SELECT idem_postpone('m', 'c', '0');
		SELECT idem_age('1 h');},
		row("idem_take('c')", %letter),
		row("idem_retry_take('c')", %letter, reason => 'order 17 failed'),
		row("idem_retry_take('c')", is_last => 'false', was_reported => 'true'),
		row("idem_retry_take('other')", payload => '{"b": 2}', -before => q{
			SELECT idem_dead('d', 'other', 'bug', '{"b": 2}'); SELECT idem_replay('other');}),
		row('idem_attention', %session, reason => 'given up', since => '-3 h', deliveries => 1, error => 'order 17 failed',
			payload => '"two books"', state => 'retrying', failures => 2, due_at => '-1 h', entry => 'letter',
			cause => 'order * failed', body_text => 'two books'),
		row('idem_dead_letters', %letter, consumer => 'c', error => 'order 17 failed', payload => '"two books"',
			since => '-3 h', state => 'retrying', due_at => '-1 h', cause => 'order * failed'),
		row("idem_dead_letters WHERE message_id = 'd'", body => 'Zo\303\253', body_text => qr/^Zo[^\\]+$/,
			-before => q{SELECT idem_fail('d', 'c', 'bug', '\x5a6fc3ab');}),
		row('idem_dead_letters', state => 'settled', settled_as => 'dismissed', settled_at => '-2 h',
			-before => "SELECT idem_settle('m', 'c', 'letter', 'dismiss'); SELECT idem_age('2 h');"),
		row('idem_dismissals', consumer => 'c', dismissed_at => '-2 h', cause => 'order * failed', messages => 1,
			-before => "SELECT idem_settle('m', 'c', 'letter', 'dismiss'); SELECT idem_age('2 h');")
	],
	[   q{
		SELECT idem_fail('m1', 'c', 'order 17 failed', 'x'), idem_set_key('m1', 'c', 'k'), idem_postpone('m1', 'c', '5 h');
		SELECT idem_age('3 h');
		SELECT idem_receive(id, 'c', 'x'), idem_set_key(id, 'c', 'k') FROM unnest('{m2,m3}'::text[]) id;},
		row("idem_keyed_letters WHERE message_id = 'm1'", %line, place => \'min(place) FROM idem_letter'),
		row('idem_lines', %line, waiting => 2)
	],
	[   q{
		SELECT idem_fail('early' || i, 'c', 'order 17 failed', 'x') FROM generate_series(1, 10) i;
		SELECT idem_age('4 h');
		SELECT idem_enqueue('c', 'queue', 'x') FROM generate_series(1, 6);
		SELECT idem_age('1 h');
		INSERT INTO mark VALUES ('late failures');
		SELECT idem_fail('parked' || i, 'c', 'order 18 failed', 'x', retry => false) FROM generate_series(1, 2) i;
		SELECT idem_fail('late', 'c', 'order 19 failed', 'x'), idem_set_key('late', 'c', 'k'), idem_postpone('late', 'c', '1 h');
		SELECT idem_receive('held' || i, 'c', 'x'), idem_set_key('held' || i, 'c', 'k') FROM generate_series(1, 4) i;
		SELECT idem_receive('received' || i, 'c', 'x', after => '1 h') FROM generate_series(1, 5) i;
		SELECT idem_claim(i, 'c', 'a'), idem_claim(i, 'c', 'b') FROM generate_series(1, 3) i;},
		row('idem_causes', consumer => 'c', entry => 'letter', cause => 'order * failed', messages => 13, parked => 2,
			due => 10, first_at => '-5 h', last_at => 'late failures'),
		row('idem_failing_consumers', consumer => 'c', entry => 'letter', messages => 13, recent => 3, since => '-5 h',
			cause => 'order * failed'),
		row("idem_backlog WHERE consumer = 'c'", consumer => 'c', received => 5, retrying => 11, parked => 2, mismatches => 3, unsent => 6,
			oldest_at => '-5 h', held => 4, unsent_due_at => '-1 h')
	],
	[   q{
		BEGIN;
		SELECT idem_claim('m', 'c');
		INSERT INTO outgoing SELECT 'first', idem_send('queue', 'hello', '{"a": 1}');
		COMMIT;
		SELECT idem_age('3 h');},
		(map { row($_, %unsent) } "idem_unsent_ready('m', 'c')", "idem_unsent_take('c')", "idem_unsent_lease('c')"),
		row("idem_attention WHERE entry = 'attempt 1'", effect_error => 'HTTP 503', -before => q{
			SELECT idem_claim('n', 'c'), idem_begin('effect:key', 'c');
			SELECT idem_unsent_fail(idem_send('call', 'x', '{"$idem_send": {"idempotency_key": "key"}}', 'n', 'c'),
									E'HTTP 503\nThe outcome of effect:key is unknown.');})
	],
	[   q{
		INSERT INTO outgoing SELECT 'first', idem_enqueue('c', 'queue', 'hello', ordering_key => 'k');
		SELECT idem_enqueue('c', 'queue', 'later', ordering_key => 'k') FROM generate_series(1, 4);
		SELECT idem_unsent_report('c', id, try, 'order 17 failed', after => '2 h') FROM idem_unsent_lease('c');
		SELECT idem_age('3 h');},
		row("idem_unsent_lease('c')", %keyed, try => 2, ordering_key => 'k', failures => 1, error => 'order 17 failed'),
		row("idem_unsent_take('c')", %keyed, failures => 1, stream => 'k'),
		row('idem_ordering_keys', consumer => 'c', ordering_key => 'k', %keyed{qw(id destination message_id)},
			state => 'retrying', cause => 'order * failed', since => '-3 h', due_at => '-1 h', waiting => 4)
	]);

my @extension_scenes = (
	[   q{
		SELECT idem_claim('old' || i, 'c') FROM generate_series(1, 11) i;
		CALL test.maintain('0');
		SELECT idem_pack();
		CALL test.maintain('30 days');
		BEGIN; SELECT idem_claim('held', 'c'); PREPARE TRANSACTION 'holder';
		-- On a busy machine, a few of these may run out of time before they wait.
		SELECT idem_claim('held', 'c', max_wait => '25 ms') FROM generate_series(1, 39);
		SELECT idem_claim('held', 'c', max_wait => '0') FROM generate_series(1, 2);
		COMMIT PREPARED 'holder';
		SELECT idem_claim('held', 'c') FROM generate_series(1, 9);
		SELECT idem_begin('running', 'c', 'a', '1 h');
		SELECT idem_claim('running', 'c') FROM generate_series(1, 7);
		SELECT idem_claim('running', 'c', 'b') FROM generate_series(1, 13);
		SELECT idem_begin(i, 'c', lease => '0') FROM generate_series(1, 6) i;
		SELECT idem_claim(i, 'c') FROM generate_series(1, 6) i;
		SELECT idem_takeover(i, 'c') FROM generate_series(1, 5) i;
		SELECT idem_complete(i, 'c', attempt => 2) FROM generate_series(1, 4) i;
		SELECT idem_abandon(6, 'c');
		SELECT idem_claim_position('s', 5, 'c', after => 4) FROM generate_series(1, 3);
		INSERT INTO mark VALUES ('first rollback');
		BEGIN; SELECT idem_claim('m', 'c'); ROLLBACK;
		INSERT INTO mark VALUES ('last rollback');
		BEGIN; SELECT idem_claim('m', 'c'); ROLLBACK;
		INSERT INTO mark VALUES ('last claim');
		SELECT idem_claim('last', 'c');},
		row("idem_stats WHERE consumer = 'c'", consumer => 'c', claimed => 20, rolled_back => 2, duplicate => 9, busy => 41,
			in_progress => 7, needs_reconciliation => 6, mismatch => 13, waits => qr/^(2[1-9]|3\d)$/, waited_ms => qr/^\d{3,}(\.|$)/,
			completed => 4, taken_over => 5, abandoned => 1, expired => 11, last_claim => 'last claim', since => 'start'),
		row("idem_stream_stats WHERE consumer = 'c'", consumer => 'c', out_of_order => 3),
		row("idem_failing WHERE message_id = 'm'", %failures, consumer => 'c', message_id => 'm'),
		row("idem_failures('m', 'c')", %failures)
	],
	[   q{
		SELECT idem_set_min_retention('10 days'), idem_set_retention('20 days');
		CALL test.maintain('0');
		SELECT idem_claim('m' || i, 'c') FROM generate_series(1, 3) i;
		CALL test.maintain('2 h');
		SELECT idem_claim('n' || i, 'other') FROM generate_series(1, 2) i;
		CALL test.maintain('1 h');
		SELECT idem_pack();
		CALL test.maintain('3 h');
		-- Four segments make a group.
		SELECT format('SELECT idem_claim(%s, ''c'')', i), 'SELECT idem_pack()', 'CALL test.maintain()'
		FROM generate_series(1, 4) i \gexec
		INSERT INTO mark VALUES ('last step');
		CALL test.maintain('1 h');},
		row('idem_segments WHERE records = 5', records => 5, consumers => 2, packed_at => '-4 h', min_age => '5 h', max_age => '7 h',
			segment_id => \'min(segment_id) FROM idem_history_segment WHERE records IS NOT NULL',
			group_id => \'segment_id FROM idem_history_segment WHERE records IS NULL',
			bytes => \'bytes FROM idem_history_segment WHERE records = 5'),
		row("idem_generation WHERE role = 'previous'", relation => 'idem_history_block', table => 'idem_history_block',
			role => 'previous', sealed_at => '-1 h', age => '7 h', rows_estimate => 9, bytes => qr/^\d{5,}$/,
			retention => '480 h', retention_source => 'idem_set_retention', configured_retention => '480 h', min_retention => '240 h'),
		row("idem_generation WHERE role = 'current'", retention => '720 h', configured_retention => '480 h',
			opened_at => '-1 h', maintained_at => 'last step', age => '1 h', next_step => 'expire',
			waits_for => qr/^age: due in 47[23]:/, wait_kind => 'age', -before => "SET LOCAL idem_inbox.retention = '30d';"),
		row("idem_generation WHERE role = 'current'", overdue => '27 h', -before => "UPDATE idem_ring SET due_in = '-27 h';"),
		row("idem_generation WHERE role = 'current'", subscription => 'copy', paused => 'the tables belong to subscription copy',
			publisher_records => 9, -before => $subscribe),
		row("idem_check() WHERE message_id = 'm1'", relation => 'idem_history_segment', message_id => 'm1',
			consumer_id => \"consumer_id FROM idem_consumer WHERE name = 'c'", problem => qr/does not account for this record/,
			-before => "UPDATE idem_history_segment SET consumer_ids = '{99}' WHERE records = 5;"),
		row('idem_load_problem()', problem => qr/is missing/, hint => qr/idem_accept_load/,
			-before => 'DELETE FROM idem_history_segment WHERE records = 5;')
	]);

# Two names for one value.
my %is_alias = map { $_ => 1 } 'idem_generation: relation table', 'idem_generation: table relation';

# These columns need a background worker that has failed, or a second session; see 188_worker_reports.pl and 143_health.pl.
my %is_tested_elsewhere = ('idem_generation: last_error' => 1, 'idem_generation: wait_hint' => 1);

my $outputs = <<'SQL';
SELECT json_object_agg(subject, columns) FROM (
	SELECT relname, array_agg(attname::text) FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
	WHERE relkind = 'v' AND relname ~ '^idem_' GROUP BY relname
	UNION ALL
	SELECT proname, array_agg(name) FROM pg_proc, unnest(proargnames, proargmodes) a(name, mode)
	WHERE proname ~ '^idem_' AND mode IN ('o', 'b', 't') AND obj_description(oid, 'pg_proc') !~ '^internal'
	GROUP BY proname
	UNION ALL
	SELECT proname, array_agg(attname::text) FROM pg_proc p JOIN pg_type t ON t.oid = prorettype JOIN pg_attribute ON attrelid = typrelid
	WHERE proname ~ '^idem_' AND attnum > 0 AND obj_description(p.oid, 'pg_proc') !~ '^internal'
	GROUP BY proname) outputs(subject, columns)
SQL

my $node = IdemTest::new_node('main', preload => 1,
	init => { allows_streaming => 'logical', extra => [ '--encoding=UTF8', '--locale=C' ] },
	conf => [ 'idem_inbox.worker = off', 'autovacuum = off', 'client_min_messages = error',
		"listen_addresses = '127.0.0.1'", 'max_prepared_transactions = 1' ]);
$node->safe_psql('postgres', 'CREATE ROLE tester SUPERUSER LOGIN; CREATE DATABASE portable');
IdemPortable::install($node, 'portable');
$node->safe_psql('portable', 'CREATE PUBLICATION streams FOR TABLE idem_stream');
IdemTest::create_maintenance_loop($node);

sub matches
{
	my ($value, $expected) = @_;

	return defined $value && (ref $expected ? $value =~ $expected : $value eq $expected);
}

# The statements that print a row's values as JSON, and under "expected" those of its queries.
sub query_for
{
	my ($row, $columns) = @_;
	my $expected = $row->{expected};
	my $values = join ', ', map { qq{'$_', shown("$_")} } @$columns;
	my $queries = join ', ', map { "'$_', shown((SELECT ${ $expected->{$_} }))" }
	  grep { ref $expected->{$_} eq 'SCALAR' } keys %$expected;

	return join "\n", 'BEGIN;', '\o /dev/null', $row->{before}, '\o',
	  "SELECT json_build_object($values, 'expected', json_build_object($queries)) FROM $row->{source};", 'ROLLBACK;';
}

# play DATABASE, SCRIPT, QUERY...: returns psql's output for each query.
sub play
{
	my ($database, $script, @queries) = @_;
	my ($errors, @answers) = IdemPortable::answers($node, $database, <<"SQL", @queries);
\\connect -reuse-previous=on "host=$session{client_addr} user=$session{role} application_name=$session{application_name}"
\\t on
\\o /dev/null
TRUNCATE mark, outgoing;
INSERT INTO mark VALUES ('start');
SELECT idem_reset(), idem_register('c');
$script
\\o
SQL

	die "a scene has failed with $errors:$script" if $errors ne '';
	return @answers;
}

foreach my $database (qw(postgres portable))
{
	my $columns = decode_json($node->safe_psql($database, $outputs));
	my (%is_checked, %differs);

	$node->safe_psql($database, $helpers);
	foreach my $scene (@scenes, $database eq 'portable' ? () : @extension_scenes)
	{
		my ($script, @rows) = @$scene;

		@rows = grep { $database ne 'portable' || $columns->{ $_->{subject} } } @rows;
		my @answers = play($database, $script, map { query_for($_, $columns->{ $_->{subject} }) } @rows);
		foreach my $row (@rows)
		{
			my $answer = shift @answers;
			my $values = eval { decode_json($answer) } // {};
			my $expected = { %{ $row->{expected} }, %{ delete $values->{expected} // {} } };

			is(join(' ', grep { !matches($values->{$_}, $expected->{$_}) } sort keys %$expected), '', "$database: $row->{source}")
			  or diag $answer;
			foreach my $column (keys %$expected)
			{
				my $name = "$row->{subject}: $column";

				$is_checked{$name} = 1;
				$differs{"$name $_"} = 1 foreach
				  grep { !matches($values->{$_}, $expected->{$column}) } @{ $columns->{ $row->{subject} } };
			}
		}
	}

	foreach my $subject (sort keys %$columns)
	{
		my @gaps;

		foreach my $column (grep { !$is_tested_elsewhere{"$subject: $_"} } @{ $columns->{$subject} })
		{
			my $name = "$subject: $column";

			push @gaps, !$is_checked{$name} ? "$column has no expected value" : map { "$_ passes for $column" }
			  grep { $_ ne $column && !$differs{"$name $_"} && !$is_alias{"$name $_"} } @{ $columns->{$subject} };
		}
		is(join(', ', @gaps), '', "$database: the rows tell all columns of $subject apart");
	}
}

$node->stop;
done_testing();
