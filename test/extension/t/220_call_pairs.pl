# Any two calls on one message give the result of one after the other, in both editions.
#
# From each state, the second call starts while the first is uncommitted.  Their answers, and
# what then becomes of the message, must be those of one of the two serial orders.  So a new
# call or state is one more row, and needs no expected output.
#
# By default, only the consumers' calls meet.  ALL_PAIRS=yes adds the operators' calls.
#
# Subject: claim attempt letter
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use File::Glob qw(bsd_glob GLOB_BRACE GLOB_NOMAGIC);
use IdemPortable;
use IdemTest qw(bare_claims);
use IO::Select;
use IPC::Open2;
use PostgreSQL::Test::Utils;
use Test::More;

# A call is one statement, in which @ stands for the message's id and its consumer.
my %consumer_calls = (
	claim => q{SELECT idem_claim(@, idem_fingerprint('v1'::bytea))},
	claim_other => q{SELECT outcome FROM idem_claim_many(ARRAY['m'], 'c', ARRAY[idem_fingerprint('v2'::bytea)])},
	deliver_other => q{SELECT finish(idem_deliver(@, 'v2', key => 'k'))},
	receive => q{SELECT idem_receive(@, 'v1', NULL, idem_fingerprint('v1'::bytea))},
	redeliver_other => q{SELECT idem_deliver(@, 'v2', origin => 'redelivered')},
	defer => q{SELECT idem_defer(@, 'v1', key => 'k', reason => 'down')},
	fail => q{SELECT idem_fail(@, 'down', NULL)},
	dead => q{SELECT idem_dead(@, 'down', '1')},
	take => q{SELECT encode(body, 'escape') FROM idem_take('c', '1 h')},
	retry => q{SELECT idem_claim_retry(@)},
	release => q{SELECT CASE idem_claim_retry(@) WHEN 'claimed' THEN idem_release(@) END},
	report => q{SELECT idem_defer(@, 'v1', origin => 'stored', reason => 'down')},
	postpone => q{SELECT idem_postpone(@, '1 h')},
	begin => q{SELECT outcome, attempt FROM idem_begin(@, lease => '1 h')},
	extend => q{SELECT idem_extend(@, '1 h', 1) IS NOT NULL},
	takeover => q{SELECT idem_takeover(@, '1 h')},
	complete => q{SELECT idem_complete(@, attempt => 1)},
	abandon => q{SELECT idem_abandon(@, 1)},
	dead_attempt => q{SELECT idem_dead_attempt(@, 1, 'down')});

my %operator_calls = (
	import => q{SELECT idem_import(@)},
	forget => q{SELECT idem_forget(@)},
	erase => q{CALL idem_erase('c', ARRAY['m'])},
	correct => q{SELECT idem_correct(@, 'v3')},
	replay => q{SELECT idem_replay('c')},
	dismiss_line => q{SELECT idem_dismiss_line('c', 'k')},
	dismiss_cause => q{SELECT idem_settle_cause('c', 'letter', 'down', 'dismiss')},
	(map { ("${_}_letter" => "SELECT idem_settle(\@, 'letter', '$_')") } qw(replay forget dismiss restore)),
	(map { ("${_}_attempt" => "SELECT idem_settle(\@, 'attempt 1', '$_')") } qw(complete abandon)),
	map { ("${_}_mismatch" => "SELECT idem_settle(\@, 'mismatch ' || encode(idem_fingerprint('v2'::bytea), 'hex'), '$_')") }
	  qw(adopt dismiss));

my %sql = (%consumer_calls, %operator_calls, lapse => q{SELECT idem_begin(@, lease => '0')},
	park => q{SELECT idem_fail(@, 'down', NULL, retry => false)});

# The calls that lead to each state.
my %states = (
	new => [],
	processed => [qw(claim)],
	mismatched => [qw(claim deliver_other)],
	received => [qw(receive)],
	failed => [qw(defer replay)],
	taken => [qw(defer replay take)],
	corrected => [qw(defer deliver_other adopt_mismatch)],
	reused => [qw(receive deliver_other)],
	parked => [qw(receive park)],
	dismissed => [qw(defer dismiss_letter)],
	lapsed => [qw(lapse)]);

# These calls skip a message that is in use.  They then give this answer, and change nothing.
my %answer_if_skipped = (take => '', dismiss_cause => 0);

# The races that equal neither order, as "EDITION STATE: FIRST SECOND" with the shell's braces.
# Each of them must still occur.
my %is_accepted = map { $_ => 1 } map { expand(s/^both/{extension,portable}/r) } (
	# Other content is compared with a record that is about to go.  It is listed and retried.
	'both {failed,parked,received,reused,taken}: forget_letter deliver_other',

	# A copy of a correction is listed again while that is being adopted.  The retry closes the entry.
	'both reused: adopt_mismatch redeliver_other',

	# An erasure does not stop the consumers, so a new mismatch or letter can outlast it.
	'both {dismissed,failed,mismatched,parked,processed,received,reused,taken}: erase {claim,deliver,redeliver}_other',
	'both {dismissed,failed,parked,processed,received,taken}: {claim,redeliver}_other erase',
	'both {dismissed,processed}: deliver_other erase',
	'extension {failed,taken}: deliver_other erase',
	# After a correction, the first content is the other one.
	'both corrected: claim erase',
	'extension corrected: {defer erase,erase claim}',
	'portable lapsed: dead_attempt erase');

my $helpers = <<'SQL';
SELECT idem_register('c'), idem_set_schedule('c', '1 h', '1 h', '9 days');

CREATE FUNCTION finish(answer text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF answer = 'claimed' THEN
		PERFORM idem_done();
	END IF;
	RETURN answer;
END $$;

-- What is stored about the message, and whether its next copy runs.
CREATE FUNCTION fate() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	stored text := format('record %s, letter %s, mismatches %s',
		(SELECT (state, attempt) FROM idem_status('m', 'c')),
		(SELECT (encode(body, 'escape'), coalesce(settled_as,
					CASE WHEN due_at IS NULL THEN 'parked' WHEN due_at > now() THEN 'scheduled' ELSE 'due' END))
		 FROM idem_letter WHERE superseded = 0),
		ARRAY(SELECT left(encode(fingerprint, 'hex'), 4) FROM idem_quarantine WHERE dismissed_at IS NULL ORDER BY 1));
BEGIN
	RETURN stored || ', copy ' || idem_claim('m', 'c');
END $$;

-- idem_reset() plans its statements in each call, which would take most of the test's time.
CREATE PROCEDURE empty_inbox() LANGUAGE plpgsql AS $$
BEGIN
	DELETE FROM idem_record;
	DELETE FROM idem_letter;
	DELETE FROM idem_quarantine;
	DELETE FROM idem_wakeup;
	DELETE FROM idem_resolution;
	IF to_regclass('idem_unfinished') IS NOT NULL THEN
		DELETE FROM idem_unfinished;
	END IF;
END $$;
SQL

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ 'log_statement = none', 'log_min_messages = fatal', 'client_min_messages = error', 'autovacuum = off', 'jit = off' ]);
my ($one, $two);

sub expand
{
	my ($braces) = @_;

	return bsd_glob($braces, GLOB_BRACE | GLOB_NOMAGIC);
}

# Unlike background_psql(), these sessions can tell whether an answer has come yet.
sub open_session
{
	my ($database) = @_;
	my %session;

	$session{psql} = open2($session{output}, $session{input},
		'sh', '-c', 'exec psql -XqAt -v VERBOSITY=sqlstate -d "$0" 2>&1', $node->connstr($database));
	$session{pid} = ask(\%session, 'SELECT pg_backend_pid()');
	return \%session;
}

sub start
{
	my ($session, $statement) = @_;

	print { $session->{input} } $statement =~ s/@/'m', 'c'/gr, ";\n\\echo <end>\n";
	return;
}

sub has_output
{
	my ($session, $seconds) = @_;

	return scalar(() = IO::Select->new($session->{output})->can_read($seconds));
}

# The statement's rows or its SQLSTATE.
sub answer
{
	my ($session) = @_;
	my $output = '';

	until ($output =~ s/\n?<end>\n\z//)
	{
		die "psql has not answered: $output"
		  unless has_output($session, $PostgreSQL::Test::Utils::timeout_default)
		  && sysread($session->{output}, $output, 4096, length $output);
	}
	# A mistyped call would fail alike in every order.
	die "invalid statement or internal error: $output" if $output =~ /ERROR:  (?:42|XX)/;
	return $output;
}

sub ask
{
	my ($session, $statement) = @_;

	start($session, $statement);
	return answer($session);
}

# Runs statements that must succeed, each in its own transaction.
sub run
{
	my @statements = @_;
	my $output = ask($one, join ';', @statements);

	die "@statements: $output" if $output =~ /ERROR/;
	return $output;
}

sub enter
{
	my ($state) = @_;

	return run('CALL empty_inbox()', @sql{ @{ $states{$state} } });
}

# The calls' answers and the message's fate.
sub in_turn
{
	my ($state, @calls) = @_;

	enter($state);
	return (map({ ask($one, $sql{$_}) } @calls), run('SELECT fate()'));
}

# The same for a race.
sub at_once
{
	my ($state, $leader, $follower) = @_;

	enter($state);
	my $first_answer = run('BEGIN', $sql{$leader});
	start($two, $sql{$follower});
	1 until has_output($two, 0.002) || run("SELECT pg_blocking_pids($two->{pid})") ne '{}';
	run('COMMIT');
	my $second_answer = answer($two);

	# A serialization failure tells the caller to repeat the call.
	$second_answer = ask($two, $sql{$follower}) if $second_answer eq 'ERROR:  40001';
	return ($first_answer, $second_answer, run('SELECT fate()'));
}

# Nobody can notice a call that fails, or that neither writes nor locks a row.
sub writes
{
	my ($state, $call) = @_;

	enter($state);
	return ask($one, "BEGIN; $sql{$call}; SELECT 'has written' WHERE pg_current_xact_id_if_assigned() IS NOT NULL; ROLLBACK")
	  =~ /has written/;
}

# Describes the race, unless it equals one of the orders.
sub difference
{
	my ($state, @pair) = @_;
	my $race = join ' / ', at_once($state, @pair);
	my $forward = join ' / ', in_turn($state, @pair);

	return '' if $race eq $forward;
	if (exists $answer_if_skipped{ $pair[1] })
	{
		my ($answer, $fate) = in_turn($state, $pair[0]);

		return '' if $race eq "$answer / $answer_if_skipped{ $pair[1] } / $fate";
	}
	my $backward = join ' / ', (in_turn($state, reverse @pair))[ 1, 0, 2 ];
	return $race eq $backward ? '' : "\n  at once:  $race\n  in turn:  $forward\n  reversed: $backward";
}

sub check_state
{
	my ($edition, $state, @calls) = @_;
	my $any = join ',', @calls;
	my %unseen = map { $_ => 1 } grep { $is_accepted{$_} } expand("$edition $state: {$any} {$any}");
	my @leaders = grep { writes($state, $_) } @calls;
	my @problems;

	foreach my $leader (@leaders)
	{
		run('VACUUM idem_record, idem_letter, idem_quarantine, idem_wakeup, idem_resolution');
		foreach my $follower (@calls)
		{
			my $name = "$edition $state: $leader $follower";
			my $difference = difference($state, $leader, $follower);

			push @problems, $name . $difference if $difference && !delete $unseen{$name};
		}
	}
	push @problems, map { "$_ is accepted, but no longer differs" } sort keys %unseen;
	ok(@leaders && !@problems, "$edition, $state: " . @leaders * @calls . ' races') or diag join "\n", @problems;
	return;
}

my @calls = sort(keys(%consumer_calls), ($ENV{ALL_PAIRS} // '') eq 'yes' ? keys %operator_calls : ());

$node->safe_psql('postgres', 'CREATE DATABASE extension; CREATE DATABASE portable');
$node->safe_psql('extension', 'CREATE EXTENSION idem_inbox');
IdemPortable::install($node, 'portable');
foreach my $edition (qw(extension portable))
{
	$node->safe_psql($edition, $helpers);
	($one, $two) = map { open_session($edition) } 1, 2;
	check_state($edition, $_, @calls) foreach sort keys %states;
	foreach my $session ($one, $two)
	{
		close $session->{input};
		waitpid $session->{psql}, 0;
	}
}

$node->stop;
done_testing();
