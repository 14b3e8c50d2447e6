# Every remedy that idem_attention suggests is safe.  For each kind of entry, an operator runs its
# statement with each action that it names.  Then the retention passes, the operator takes
# the first action of whatever is listed by then, and the effects are counted.
#
# Subject: letter inbox
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use List::Util qw(uniq);
use Test::More;

# What a consumer does, and in the table "effect", what the world has seen of it.
my $application = q{
	CREATE TABLE effect (consumer text, name text);
	GRANT ALL ON effect TO app;

	-- The body names the effect.
	CREATE FUNCTION deliver(c text, body text, fingerprint bytea DEFAULT NULL) RETURNS void LANGUAGE sql AS $$
		INSERT INTO effect SELECT c, body WHERE idem_claim('m', c, fingerprint) = 'claimed' $$;

	CREATE FUNCTION act(c text, id text, name text) RETURNS idem_outcome LANGUAGE plpgsql AS $$
	DECLARE
		begun record := idem_begin(id, c, lease => '1 min');
	BEGIN
		IF begun.outcome = 'claimed' THEN
			INSERT INTO effect VALUES (c, name);
			PERFORM idem_complete(id, c, attempt => begun.attempt);
		END IF;
		RETURN begun.outcome;
	END $$;

	-- As a runner, this performs a charge under its two-phase record, and publishes the rest.
	CREATE FUNCTION run_due(c text) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		m record;
	BEGIN
		FOR m IN SELECT * FROM idem_take(c) LOOP
			IF idem_deliver(m.message_id, c, m.body, origin => 'stored') = 'claimed' THEN
				INSERT INTO effect VALUES (c, encode(m.body, 'escape'));
				PERFORM idem_done();
			END IF;
		END LOOP;
		LOOP
			SELECT * INTO m FROM idem_unsent_lease(c, 1, '0', effects => true);
			EXIT WHEN NOT FOUND;
			IF m.destination <> 'charge' THEN
				INSERT INTO effect VALUES (c, m.destination);
			ELSIF act(c, 'effect:' || coalesce(m.headers #>> '{$idem_send,idempotency_key}', m.id::text), 'charge')
				  NOT IN ('claimed', 'duplicate') THEN
				PERFORM idem_unsent_fail(m.id, 'the outcome is unknown', retry => false);
				CONTINUE;
			END IF;
			PERFORM idem_sent(ARRAY[m.id]);
		END LOOP;
	END $$;

	-- A handler has sent a charge and then an event, and the charge has begun.
	CREATE FUNCTION begin_charge(c text, key text, lease interval, retry bool) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		id uuid;
	BEGIN
		PERFORM idem_claim('m', c);
		id := idem_send('charge', '', CASE WHEN key IS NOT NULL THEN
			jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key)) END, 'm'::text, c);
		PERFORM idem_send('event', '', NULL, 'm'::text, c);
		PERFORM idem_begin('effect:' || coalesce(key, id::text), c, lease => lease);
		PERFORM idem_unsent_fail(id, 'timed out', retry => retry);
	END $$;};

my $charged = q{INSERT INTO effect VALUES (:c, 'charge')};
my $resend = q{SELECT deliver(:c, 'work')};
my $begin_again = q{SELECT act(:c, 'm', 'charge')};

# The attempt of an effect.  The statement does not name complete and abandon, but they must be safe too.
sub attempt_of
{
	my ($arguments) = @_;

	return {
		cause => "SELECT begin_charge(:c, $arguments)",
		entry => 'attempt',
		actions => {
			done => { before => $charged, effects => 'charge event' },
			redo => { effects => 'charge event' },
			complete => { before => $charged, effects => 'charge event', is_unnamed => 1 },
			abandon => { effects => 'charge event', is_unnamed => 1 },
		}
	};
}

sub letter
{
	my ($cause) = @_;

	return {
		cause => $cause,
		entry => 'letter',
		actions => {
			replay => { after => $resend, effects => 'work' },
			dismiss => { after => $resend, effects => '' },
		}
	};
}

# For an action, "before" is what has really happened, and "after" what the consumer receives next.
my %kinds = (
	'attempt' => {
		cause => q{SELECT idem_begin('m', :c, lease => '0')},
		entry => 'attempt',
		actions => {
			complete => { before => $charged, after => $begin_again, effects => 'charge' },
			abandon => { after => $begin_again, effects => 'charge' },
		}
	},
	'parked effect' => attempt_of(q{'key', '0', false}),
	'retrying effect' => attempt_of(q{'key', '0', true}),
	'unmarked effect' => attempt_of(q{NULL, '0', false}),
	'effect in progress for long' => attempt_of(q{'key', '1 day', false}),
	'message behind an unknown effect' => {
		cause => qq{SELECT begin_charge(:c, 'key', '0', false); $charged},
		entry => 'unsent',
		refused => 'skip',
		actions => { replay => { effects => 'charge event' }, discard => { effects => 'charge' } }
	},
	'unsent' => {
		cause => q{SELECT idem_unsent_fail(idem_enqueue(:c, 'event', ''), 'refused', retry => false)},
		entry => 'unsent',
		actions => {
			replay => { effects => 'event' },
			(map { $_ => { effects => '' } } qw(skip discard)),
			dismiss => { effects => '', is_unnamed => 1 },
		}
	},
	'several unsent' => {
		cause => q{
			BEGIN;
			SELECT idem_claim('m', :c), idem_send('first', '') AS id, idem_send('second', '') \gset
			COMMIT;
			SELECT idem_unsent_fail(:'id', 'refused', retry => false)},
		entry => 'unsent',
		actions => {
			replay => { effects => 'first second' },
			skip => { effects => 'second' },
			discard => { effects => '' },
		}
	},
	'mismatch' => {
		cause => q{
			SELECT idem_defer('m', :c, 'first', reason => 'bad', code => '22000');
			SELECT idem_deliver('m', :c, 'second')},
		entry => 'mismatch',
		actions => {
			dismiss => { after => q{SELECT deliver(:c, 'copy')}, effects => 'first' },
			adopt => { after => q{SELECT deliver(:c, 'copy')}, effects => 'second' },
		}
	},
	'position' => {
		cause => q{SELECT idem_dead_position('s', 0, :c, 'poison')},
		entry => 'letter',
		actions => {
			dismiss => {
				after => q{INSERT INTO effect SELECT :c, 'work' WHERE idem_claim_position('s', 0, :c) = 'claimed'},
				effects => ''
			}
		}
	},
	'dead attempt' => {
		cause => q{SELECT idem_begin('m', :c); SELECT idem_dead_attempt('m', :c, 1, 'refused')},
		entry => 'letter',
		actions => {
			forget => { after => $begin_again, effects => 'charge' },
			dismiss => { after => $begin_again, effects => '' },
		}
	},
	'parked letter' => letter(q{SELECT idem_defer('m', :c, 'work', reason => 'bad', code => '22000')}),
	'retrying letter' => letter(q{SELECT idem_defer('m', :c, 'work', reason => 'down')}),
	'overdue letter' => letter(q{SELECT idem_receive('m', :c, 'work')}),
	'letter without a body' => letter(q{SELECT idem_dead('m', :c, 'bad')}),
	'letter of version 1.2' => letter(
		q{
		SELECT idem_claim('m', :c);
		RESET ROLE;
		INSERT INTO idem_quarantine
		SELECT consumer_id, 'm', '', '', 1, now(), now(), '{"reason": "bad", "payload": "work"}'
		FROM idem_consumer WHERE name = :c}));

# Each case has its own consumer.  One that is stopped does nothing until the operator's second decision.
my @cases;
foreach my $kind (sort keys %kinds)
{
	foreach my $action (sort keys %{ $kinds{$kind}{actions} })
	{
		push @cases, map {
			+{
				%{ $kinds{$kind} }, %{ $kinds{$kind}{actions}{$action} },
				kind => $kind,
				action => $action,
				is_running => $_ eq 'running',
				consumer => "$kind, $action, $_"
			}
		} qw(running stopped);
	}
}

my $node = IdemTest::new_node('main', extension => 0, conf => ['log_statement = none']);
$node->safe_psql('postgres',
	'CREATE DATABASE extension; CREATE DATABASE portable; CREATE ROLE consumers; CREATE ROLE app IN ROLE consumers; CREATE ROLE ops IN ROLE consumers'
);
$node->safe_psql('extension', 'CREATE EXTENSION idem_inbox');
IdemPortable::install($node, 'portable');

foreach my $edition (qw(extension portable))
{
	my $as = sub { $node->safe_psql($edition, "SET client_min_messages = error; SET ROLE $_[0]; $_[1]") };
	my $as_consumers = sub {
		my ($sql, @chosen) = @_;

		$as->('app', join '', map { "\\set c '''$_->{consumer}'''\nSET ROLE app; " . ($sql->($_) // '') . ";\n" } @chosen);
	};
	my $pass = sub {
		my ($time) = @_;

		$as->('NONE', "SELECT idem_age('$time');" . 'SELECT idem_maintain();' x 12);
	};
	my $run_due = sub { 'SELECT run_due(:c)' };

	$as->(
		'NONE', q{SELECT idem_grant('app', 'consumer'), idem_grant('ops', 'operator');} . $application . join '',
		map { "SELECT idem_register('$_->{consumer}', owner => 'consumers');" } @cases);
	$as_consumers->(sub { "$_[0]{cause}; " . ($_[0]{before} // '') }, @cases);
	$pass->('2 hours');

	my %suggested = map { split /\t/ } split /\n/,
	  $as->('ops', q{SELECT consumer || ' ' || split_part(entry, ' ', 1) || chr(9) || resolve FROM idem_attention});
	my (@statements, @comments);
	foreach my $case (@cases)
	{
		my $resolve = $suggested{"$case->{consumer} $case->{entry}"} // die "$case->{consumer} has no entry";
		my ($comment) = $resolve =~ /'\?'\); -- (.*)/;

		$case->{named} = join ' ', sort grep { $_ ne ($case->{refused} // '') } $comment =~ /'(\w+)'/g;
		push @statements, $resolve =~ s/\?/$case->{action}/r;
		push @comments, $comment;
	}
	foreach my $kind (sort keys %kinds)
	{
		my @named = grep { $_->{kind} eq $kind && $_->{is_running} && !$_->{is_unnamed} } @cases;

		is($named[0]{named}, join(' ', map { $_->{action} } @named), "$edition: each action for $kind is tried");
	}
	is(scalar(uniq @comments), $as->('NONE', q{SELECT regexp_count(pg_get_viewdef('idem_attention'), $$(THEN|ELSE) '{3}\w+''$$)}),
		"$edition: each statement of the view is tried");
	is($as->('ops', join "\n", @statements), join("\n", ('t') x @cases), "$edition: the operator may run them all");
	is($as->('ops', q{SELECT count(*) FROM idem_attention WHERE consumer ~ ', done, ' AND error IS NOT NULL}),
		0, "$edition: done leaves no failed message");

	$as_consumers->(sub { $_[0]{after} }, @cases);
	$as_consumers->($run_due, grep { $_->{is_running} } @cases);
	$pass->('15 days') foreach 1 .. 3;
	is($as->('ops', q{SELECT count(*) FROM idem_inbox WHERE state = 'completed' AND NOT dead_letter}),
		0, "$edition: the records have expired");

	$as->('ops', q{
		SELECT replace(resolve, '?', substring(resolve FROM $$-- '(\w+)'$$)) FROM idem_attention ORDER BY consumer, entry \gexec});
	$as_consumers->($run_due, @cases);

	my %effects = map { split /\|/ } split /\n/,
	  $as->('app', q{SELECT consumer, string_agg(name, ' ' ORDER BY name) FROM effect GROUP BY consumer});
	is($effects{ $_->{consumer} } // '', $_->{effects}, "$edition: $_->{consumer}") foreach @cases;
	is($as->('ops', 'SELECT consumer, entry FROM idem_attention'), '', "$edition: no entry is left");
}

$node->stop;
done_testing();
