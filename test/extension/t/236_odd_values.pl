# Every argument of every public function gets NULL.  A text also comes empty, and too long in
# characters of three bytes.  An array also comes empty, with a NULL or such a text in it, numbered
# from 0, and with two dimensions.  Each call has the expected answer and stores the expected rows,
# or is refused with a SQLSTATE of errors.md.  All of its output is valid UTF-8, and the editions agree.
#
# The functions come from the catalog.  Each starts from the plain calls in @rows, or else from its
# first row in IdemConsumerCalls.pm.  Its arguments must follow %rule, unless @exceptions says otherwise.
#
# Subject: base interface
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemConsumerCalls;
use IdemOddValues;
use IdemPortable;
use List::Util qw(first pairs uniq);
use PostgreSQL::Test::Utils;
use Test::More;

my $leases = "'mine', ARRAY[gen_random_uuid(), my_lease], '{2,1}'";
my $make_suspect = "SELECT idem_take('mine'); RESET ROLE; SELECT idem_age('1 hour');";
my $finish = '; SELECT idem_finish()';

# Plain calls in the format of IdemConsumerCalls.pm.  These pass more arguments than its rows, or take
# another path through an array.  "ignores" matches the arguments that the call has no use for.
my @rows = (
	[ "idem_claim('new', 'mine', 'a', '1 min')", 'claimed' ],
	[ "outcome FROM idem_claim_many(ARRAY['new', 'next'], 'mine', '{a,b}')$finish", 'claimed claimed 2' ],
	[ "outcome FROM idem_claim_many(ARRAY['new', 'next'], 'mine', '{a,b}', '1 min')$finish", 'claimed claimed 2' ],
	[ "outcome FROM idem_claim_many(ARRAY[1, 2], 'mine')$finish", 'duplicate claimed 1' ],
	[ "outcome FROM idem_claim_many(ARRAY[md5('1'), md5('2')]::uuid[], 'mine')$finish", 'duplicate claimed 1' ],
	[ "outcome FROM idem_claim_positions('stream', '{5,6,8}', 'mine')$finish", 'duplicate claimed claimed 2' ],
	[ "outcome FROM idem_claim_positions('new', '{0,1}', 'mine', max_wait => '1 min')$finish", 'claimed claimed 2' ],
	[ "idem_deliver('new', 'mine', 'x')", 'claimed', ignores => 'headers|key' ],
	[ "idem_deliver('new', 'mine', 'x', '{\"a\": 1}', 'new key', 'redelivered')", 'stored' ],
	[ "idem_defer('new', 'mine', 'x', '{\"a\": 1}', 'new key', reason => 'down')", 'stored' ],
	[ "body FROM idem_take('mine')", 'mine', before => $make_suspect ],
	[ "idem_has_due('mine', false, '0', destinations => '{due,other}')", 't' ],
	[ "idem_has_due('mine', false, '0', excluded => '{due,other}')", 'f' ],
	[ "body FROM idem_unsent_lease('mine', older_than => '0', destinations => '{due,other}')", 'mine' ],
	[ "body FROM idem_unsent_lease('mine', older_than => '0', excluded => '{due,other}')", '' ],
	[ "idem_unsent_renew($leases) = ARRAY[my_lease] FROM known", 't' ],
	[ "idem_unsent_release($leases) FROM known", '1' ],
	[ "idem_replay('mine', ARRAY['parked'])", '1' ],
	[ "idem_replay('mine', ARRAY['parked', 'effect'])", '2' ],
	[ "idem_register('mine', '90 days', '1 hour', 'app', false)", '',
		before => "SELECT idem_register('mine', '60 days', '2 hours', renew => true);" ],
	[ "idem_set_schedule('mine', '1 s', '1 min', '1 hour')", '',
		before => "SELECT idem_set_schedule('mine', '2 s', '2 min', '2 hours');" ],
	[ "CALL idem_forget_many('mine', message_ids => ARRAY['effect:begun', 'done', '1'])", '2',
		before => "SELECT idem_complete('effect:begun', 'mine');", commits => 1 ],

	[ "idem_age('1 day')", '', as_owner => 1 ],
	[ 'idem_auto_register(true)', 't', as_owner => 1 ],
	[ 'idem_autostart_worker(false)', '', as_owner => 1 ],
	[ "idem_grant('app', 'monitor')", '', as_owner => 1 ],
	[ "idem_set_min_retention('30 days'), idem_get_retention('mine')", '|30 days',
		before => "SELECT idem_set_min_retention('20 days');" ],
	[ "idem_set_retention('30 days')", '' ],
	[ "idem_setup('{another,mine}', 'app', false)", 'NULL', as_owner => 1 ],
	[ "idem_stats_reset('mine')", '', as_owner => 1 ],

	[ "idem_body_text('x')", 'x' ],
	[ "idem_cause('down')", 'down' ],
	[ q{idem_cloudevent_id('{"source": "s", "id": "1"}')}, '["s", "1"]' ],
	[ "idem_error_text('down')", 'down' ],
	[ "length(idem_fingerprint('x'))", '16' ],
	[ "idem_short_id('x')", 'x' ],
	[ "idem_text('x')", 'x' ]);

# An expectation is a SQLSTATE, or a hash that says how the outcome differs from the plain call's:
#	answer		the answer, or a pattern for it
#	warnings	the SQLSTATEs of the warnings
#	changes		a pattern for each row that the call adds (+) or removes (-), in sorted order
#	columns		the JSON of these columns in the added rows; undef for any value
#	like		the SQL of another value, whose call takes the place of the plain one; <value> is the odd one
my $plain = {};

sub only_answers
{
	my ($answer) = @_;

	return { answer => $answer, changes => [] };
}

sub stores
{
	my (%columns) = @_;

	return { columns => \%columns };
}

sub decides_nothing
{
	my ($answer) = @_;

	return { answer => $answer, changes => [qr/^\+decision .*"changed": false/] };
}

sub any_text
{
	my ($expected) = @_;

	return (empty => $expected, long => $expected);
}

# If NULL is the default of an argument that the plain call omits, passing it must change nothing.
my %rule = (
	null => '22004', empty => '22023', long => '22023', shorter => '2202E',
	null_element => '22004', empty_element => '22023', long_element => '22023',
	from_zero => $plain, two_dimensions => '2202E');

my $null = only_answers('NULL');
my $substitute = { answer => 'parked', changes => [ map { qr/^\+$_ .*"message_id": "substitute:<uuid>"/ } qw(letter record) ] };
my %protocol_word = (null => '42601', any_text('42601'));
my %destinations = (two_dimensions => $plain, empty_element => $plain, long_element => $plain);

# Patterns for "FUNCTION ARGUMENT", without the prefix idem_.  The first that has the value's kind applies.
my @exceptions = pairs(
	'(body_text body|cause error|cloudevent_id cloudevent|text bytes)' => { null => $null },
	'cause error' => { empty => only_answers(''), long => only_answers(qr/^<110 characters> \.\.\. <75 characters> #\w+$/) },
	'error_text error' => { null => $null, empty => only_answers(''), long => only_answers(qr/^<1000[12] characters>$/) },
	'fingerprint payload' => { null => $null, any_text($plain) },
	'short_id id' => { null => $null, empty => only_answers(''), long => only_answers(qr/^idem-sha256:[\da-f]{64}$/) },

	'auto_register allowed' => { null => $plain },
	'claim fingerprint' => { null => stores(fingerprint => 'null') },
	'claim\w* max_wait' => { null => $plain },
	'claim_many message_ids(\+fingerprints)?|claim_positions stream_positions' => { empty => only_answers('0') },
	'claim_many fingerprints' => {
		null => stores(fingerprint => 'null'),
		null_element => { changes => [ qr/"new", .*"fingerprint": "a"/, qr/"next", .*"fingerprint": null/ ] } },
	'(complete|finish) result' => { null => stores(result => 'null') },
	'dead_attempt attempt' => { null => $plain },
	'extend lease' => { null => { like => "'0'" } },

	'(deliver|defer) message_id' => { null => $substitute, any_text($substitute) },
	'(deliver|defer) body' => { null => { like => "''" } },
	'(deliver|defer) headers' => { null => stores(headers => 'null'), empty => { like => 'NULL' } },
	'deliver headers' => { long => { answer => 'claimed', changes => [qr/^\+record .*"message_id": "new"/] } },
	'defer headers' => { long => $substitute },
	'(deliver|defer) key' => {
		null => stores(key => 'null', held => 'null'),
		empty => { like => 'NULL' },
		long => { like => q{'sha256:' || encode(sha256(convert_to(<value>, 'UTF8')), 'hex')} } },
	'(deliver|defer) (origin|fingerprint)' => \%protocol_word,
	'(deliver|take) time_limit' => { null => '42601' },
	'defer reason' => { null => { like => "'no reason was given'" }, empty => { like => 'NULL' } },
	'defer code' => { any_text($plain) },
	'take suspects' => { null => $plain },

	'(dead\w*|fail|unsent_fail|unsent_report) reason' => { empty => stores(reason => '""', error => '""', cause => '""') },
	'\w+ reason' => { long => stores((map { $_ => '"<10000 characters>"' } qw(reason error)), cause => undef) },
	'fail body' => { null => { changes => [qr/^\+letter .*"body": null, .*"due_at": null/] } },
	'fail retry' => { null => $plain },
	'receive after' => { null => $plain },

	'(send|enqueue)(_text)? body' => { null => stores(body => 'null') },
	'(send|enqueue)_text body' => { empty => stores(body => '""'), long => '54000' },
	'send_text (message_id|consumer)' => { null => $plain },
	'enqueue ordering_key' => { null => stores(ordering_key => 'null', headers => 'null') },
	'(has_due|unsent_lease) (destinations|excluded)' => \%destinations,
	'(has_due|unsent_lease) destinations' => { null => $plain, empty => { like => "'{other}'" } },
	'(has_due|unsent_lease) excluded' => { null => { like => "'{other}'" }, empty => { like => "'{other}'" } },
	'unsent_(renew|release) (ids|tries)' => { two_dimensions => $plain },
	'unsent_renew ids\+tries' => { empty => only_answers('f'), two_dimensions => $plain },
	'unsent_release ids\+tries' => { empty => only_answers('0'), two_dimensions => $plain },
	'sent ids' => { empty => only_answers('0') },

	'replay message_ids' => { empty => decides_nothing(0) },
	'(dismiss_line key|settle_cause cause)' => { any_text(decides_nothing(0)) },
	# Any erasure also removes the cause "gone" from an earlier decision.
	'erase message_ids' => {
		null => '22023',
		empty => { changes => [ qr/^\+decision .*"records: 0"/, qr/^\+decision .*"messages: 0"/, qr/^-decision .*cause: gone/ ] } },
	'erase everything' => { null => $plain },
	'forget_many message_ids' => { empty => { like => "ARRAY['unknown']" } },
	'forget_many two_phase' => { null => $plain },
	'forget_many dry_run' => { null => { like => 'true' } },

	'register retention' => { null => stores(retention => '"60 days"') },
	'register lease' => { null => stores(lease => '"02:00:00"') },
	'register renew' => { null => stores(renew => 'true') },
	'register owner' => { null => $plain },
	'set_schedule first' => { null => stores(first_delay => 'null') },
	'set_schedule longest' => { null => stores(longest_delay => 'null') },
	'set_schedule give_up_after' => { null => stores(give_up_after => 'null') },
	'unregister unfinished' => { null => '55000' },
	'(register owner|grant role|setup role)' => { any_text('42704') },
	'setup consumers' => { empty => only_answers('NULL'), two_dimensions => $plain },
	'setup role' => { null => { like => 'current_user' } },
	'setup guards' => { null => { warnings => '01000' } },
	'set_min_retention retention' => { null => { answer => '|20 days', warnings => '01000' } },
	'stats_reset consumer' => { null => $plain });

my ($own_errors) = slurp_file(IdemPortable::path('docs/reference/errors.md')) =~ /^## Raised by the inbox$(.*?)^## /ms;
my %is_listed = map { $_ => 1 } map { /`(\w{5})`/g } $own_errors =~ /^\| (.*?) \|/mg;
my %unused;

foreach my $exception (@exceptions)
{
	$unused{ $exception->key . ": $_" } = 1 foreach keys %{ $exception->value };
}

sub expectation
{
	my ($trial) = @_;
	my ($argument, $kind, $ignored) = (@$trial{qw(argument kind)}, $trial->{plain}{ignores});

	return $plain if $trial->{is_default} || $ignored && $argument =~ /^($ignored)$/;

	my $subject = "$trial->{plain}{function} $argument";
	my $exception = first { my $pattern = $_->key; $subject =~ /^idem_($pattern)$/ && $_->value->{$kind} } @exceptions;

	return $rule{$kind} unless $exception;
	delete $unused{ $exception->key . ": $kind" };
	return $exception->value->{$kind};
}

# The text itself if it matches, so that is_deeply() can compare with a pattern.
sub resolved
{
	my ($expected, $text) = @_;

	return ref $expected && defined $text && $text =~ $expected ? $text : "$expected";
}

# The changes with other values in some columns of the added rows.
sub with_columns
{
	my ($changes, %columns) = @_;
	my @changes = @$changes;

	foreach my $column (keys %columns)
	{
		s/^\+.*"$column": \K("(\\.|[^"\\])*"|\{.*?\}+|[^,}]+)/$columns{$column} \/\/ '<any>'/e foreach @changes;
	}
	return [ sort @changes ];
}

# check NAME, OUTCOME, EXPECTATION, OUTCOME OF THE PLAIN CALL
sub check
{
	my ($name, $outcome, $expected, $base) = @_;

	if (!ref $expected)
	{
		my $error = $is_listed{$expected} ? $expected : "$expected, which errors.md must list";

		return is_deeply($outcome, { error => $error, is_utf8 => 1 }, $name);
	}
	return is($outcome->{error} // $base->{error}, undef, $name) if $outcome->{error} || $base->{error};

	my %columns = %{ $expected->{columns} // {} };
	my @ignored = map { $_ => undef } grep { !defined $columns{$_} } keys %columns;
	my $changes = with_columns($outcome->{changes}, @ignored);
	my @changes = @{ $expected->{changes} // with_columns($base->{changes}, %columns) };

	return is_deeply({ %$outcome, changes => $changes }, {
			answer => resolved($expected->{answer} // $base->{answer}, $outcome->{answer}),
			warnings => $expected->{warnings} // $base->{warnings},
			changes => [ map { resolved($changes[$_], $changes->[$_]) } 0 .. $#changes ],
			is_utf8 => 1 },
		$name);
}

# The trials of all public functions.  Checks that they leave no argument out.
sub all_trials
{
	my ($node, $database) = @_;
	my @own_calls = map { IdemConsumerCalls::parse_row(@$_) } @rows;
	my @shared_calls = IdemConsumerCalls::calls($node, $database);
	my (@trials, @missing);

	foreach my $signature (IdemOddValues::signatures($node, $database))
	{
		my $function = $signature->{function};
		my @calls = grep { $_->{function} eq $function } @own_calls;

		@calls = (first { $_->{function} eq $function } @shared_calls) // () unless @calls;
		my @its_trials = map { IdemOddValues::trials($_, $signature) } @calls;
		my %is_tried = map { ("$_->{argument} $_->{kind}" => 1) } @its_trials;

		push @missing, map {"$function($_->{name})"}
		  grep { !$is_tried{ $_->{name} . (IdemOddValues::is_array($_) ? ' from_zero' : ' null') } }
		  @{ $signature->{parameters} };
		push @trials, @its_trials;
	}
	is("@missing", '', "$database: every function has a plain call in \@rows or IdemConsumerCalls.pm, and every array a plain value");
	return @trials;
}

my $node = IdemConsumerCalls::new_node();
my %in_extension;

# The first has both packed and unpacked records.
foreach my $database (qw(packed portable))
{
	my @trials = all_trials($node, $database);

	foreach my $trial (@trials)
	{
		my $expected = $trial->{expected} = expectation($trial);
		my $like = ref $expected ? $expected->{like} : undef;

		$trial->{base} = defined $like
		  ? IdemOddValues::changed(@$trial{qw(plain signature argument)}, $like =~ s/<value>/$trial->{value}/r)
		  : $trial->{plain};
	}

	my @plain_calls = uniq map { $_->{plain} } @trials;
	IdemOddValues::prepare($node, $database);
	my %outcome = IdemOddValues::outcomes($node, $database, uniq map { @$_{qw(plain base call)} } @trials);

	is($outcome{$_}{answer}, $_->{answer}, "$database: $_->{sql}") foreach @plain_calls;
	foreach my $trial (@trials)
	{
		my ($outcome, $sql) = ($outcome{ $trial->{call} }, $trial->{call}{sql});

		check("$database: $trial->{argument} $trial->{kind}: $sql", $outcome, $trial->{expected}, $outcome{ $trial->{base} });
		if ($database eq 'portable')
		{
			is_deeply($outcome, $in_extension{$sql}, "the editions agree: $sql");
		}
		else
		{
			$in_extension{$sql} = $outcome;
		}
	}
}
is(join("\n", sort keys %unused), '', 'every exception is needed');

$node->stop;
done_testing();
