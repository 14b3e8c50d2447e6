# Every call with max_wait meets each wait that max_wait limits.  It gives up once max_wait
# has passed, and gets its usual answer if the wait ends in time.
#
# Subject: claim interface
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use Test::More;

# In all SQL below, <c> is a consumer that only this trial uses, and <wait> is max_wait.
my $message = "'m', <c>, fingerprint => 'a'";
my %calls = (
	idem_claim => [ message => "idem_claim($message, <wait>) outcome" ],
	idem_claim_strict => [ message => "idem_claim_strict($message, <wait>) outcome" ],
	idem_claim_many => [ message => "idem_claim_many(ARRAY['m'], <c>, '{a}', <wait>)" ],
	idem_claim_in_order => [ message => "idem_claim_in_order($message, key => 'k', <wait>) outcome" ],
	idem_begin => [ message => "idem_begin($message, <wait>)" ],
	idem_claim_retry => [ retry => "idem_claim_retry('m', <c>, <wait>) outcome" ],
	idem_claim_position => [ position => "idem_claim_position('s', 5, <c>, -1, <wait>) outcome" ],
	idem_claim_position_strict => [ position => "idem_claim_position_strict('s', 5, <c>, -1, <wait>) outcome" ],
	idem_claim_positions => [ position => "idem_claim_positions('s', '{5}', <c>, -1, <wait>)" ]);
my %strict_error = (busy => 'ID002', duplicate => 'ID001', in_progress => 'ID003');

my $register = 'idem_register(<c>)';
my $claim = "idem_claim($message)";
my $begin = "idem_begin($message, lease => '1 day')";
my $store = "idem_fail('m', <c>, 'down', 'body', fingerprint => 'a')";
my $retry = "idem_claim_retry('m', <c>)";
my $advance = "idem_claim_position('s', 5, <c>, -1)";

# The kind of call, what has committed before, what another transaction holds, and the
# call's answers after that transaction's rollback and after its commit.
my @lock_waits = (
	[ message => [], $register, 'claimed', 'claimed' ],
	[ message => [$register], $claim, 'claimed', 'duplicate' ],
	[ message => [$register], $begin, 'claimed', 'in_progress' ],
	[ message => [$register], $store, 'claimed', 'duplicate' ],
	[ message => [ $begin, "idem_abandon('m', <c>)" ], $claim, 'claimed', 'duplicate' ],
	[ message => ["idem_receive('m', <c>, 'body', fingerprint => 'a')"], $retry, 'claimed', 'duplicate' ],
	[ retry => [$store], $retry, 'claimed', 'duplicate' ],
	[ retry => [$store], "idem_settle('m', <c>, 'letter', 'dismiss')", 'claimed', 'duplicate' ],
	[ retry => [ $store, "idem_forget('m', <c>)" ], $claim, 'claimed', 'duplicate' ],
	[ retry => [ $store, "idem_forget('m', <c>)" ], 'idem_replay(<c>)', 'claimed', 'claimed' ],
	[ position => [], $register, 'claimed', 'claimed' ],
	[ position => [$register], $advance, 'claimed', 'duplicate' ],
	[ position => ["idem_claim_position('s', 4, <c>, after => -1)"], $advance, 'claimed', 'duplicate' ]);

# The commit that a duplicate must see replicated.  A retry acknowledges nothing, so it does not wait for
# one: if that commit is lost, the message is still stored.
my %first_copy = (message => $claim, position => $advance);

my $node = IdemTest::new_node('main', preload => 1, init => { allows_streaming => 1 },
	conf => [ 'idem_inbox.worker = off', 'autovacuum = off' ]);
$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');

my $helpers = <<'SQL';
-- The call's outcome or SQLSTATE.
CREATE FUNCTION answer(call text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	outcome text;
BEGIN
	EXECUTE 'SELECT outcome FROM ' || call INTO STRICT outcome;
	RETURN outcome;
EXCEPTION WHEN OTHERS OR query_canceled THEN
	RETURN SQLSTATE;
END $$;

-- Returns once the statement with this tag waits or has ended, and tells whether it waits.
CREATE FUNCTION waits(tag text) RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_active bool;
BEGIN
	LOOP
		PERFORM pg_stat_clear_snapshot();
		SELECT state = 'active' INTO is_active FROM pg_stat_activity
		WHERE strpos(query, tag) > 0 AND pid <> pg_backend_pid()
		  AND (state <> 'active' OR wait_event_type IN ('Lock', 'Extension') OR wait_event = 'SyncRep');
		EXIT WHEN FOUND;
		PERFORM pg_sleep(0.005);
	END LOOP;
	RETURN is_active;
END $$;
SQL

my ($caller, $other);
my $trial = 0;

sub for_trial
{
	my ($sql) = @_;

	return $sql =~ s/<c>/'c$trial'/gr;
}

# Begins a trial with these calls, each in a transaction of its own.
sub prepare
{
	my @steps = @_;

	$trial++;
	$other->query_safe(for_trial("SELECT $_")) foreach @steps;
	return;
}

# Makes the call with a short and then a long max_wait.  END ends the wait during the second.
sub check_call
{
	my ($function, $end, $outcome, $name) = @_;
	my ($short, $long) = map { for_trial($calls{$function}[1]) =~ s/<wait>/max_wait => '$_'/r } '30 ms', '1 hour';
	my ($busy, $expected) = map { $function =~ /_strict$/ ? $strict_error{$_} // $_ : $_ } 'busy', $outcome;
	my $tag = "trial $trial.";

	$caller->query_safe('BEGIN');
	my $gave_up = $caller->query_safe("SELECT answer(\$\$$short\$\$), clock_timestamp() - statement_timestamp() >= '30 ms'");
	$caller->query_until(qr/started\n/, "\\echo started\nSELECT '$tag', answer(\$\$$long\$\$);\n");
	my $waited = $other->query_safe("SELECT waits('$tag')");
	$other->query_safe($end);
	is_deeply([ $gave_up, $waited, $caller->query_safe('ROLLBACK') ], [ "$busy|t", 't', "$tag|$expected" ], $name);
	return;
}

sub calls_of_kind
{
	my ($kind) = @_;

	return grep { $calls{$_}[0] eq $kind } sort keys %calls;
}

foreach my $database (qw(portable postgres))
{
	$node->safe_psql($database, $helpers);
	is( $node->safe_psql($database,
			q{SELECT proname FROM pg_proc WHERE proname ~ '^idem_' AND 'max_wait' = ANY (proargnames) ORDER BY 1}),
		join("\n", sort keys %calls), "$database: every function with max_wait has a row in %calls");

	($caller, $other) = map { $node->background_psql($database) } 1, 2;
	$caller->query_safe("SET statement_timeout = '1 min'");
	$other->query_safe('SET synchronous_commit = local');

	foreach my $wait (@lock_waits)
	{
		my ($kind, $before, $held, %outcome);

		($kind, $before, $held, @outcome{qw(ROLLBACK COMMIT)}) = @$wait;
		foreach my $function (calls_of_kind($kind))
		{
			foreach my $end (qw(ROLLBACK COMMIT))
			{
				prepare(@$before);
				$other->query_safe(for_trial("BEGIN; SELECT $held"));
				check_call($function, $end, $outcome{$end}, "$database: $function behind $held and $end, after: @$before");
			}
		}
	}

	# Only the extension waits for durability.  Giving up the standby ends that wait.
	foreach my $function ($database eq 'portable' ? () : map { calls_of_kind($_) } sort keys %first_copy)
	{
		$other->query_safe("ALTER SYSTEM SET synchronous_standby_names = 'absent'; SELECT pg_reload_conf()");
		IdemTest::poll($node, q{SELECT current_setting('synchronous_standby_names') = 'absent'});
		# It is the checkpointer that applies this setting.
		$other->query_safe('CHECKPOINT');
		prepare($register, $first_copy{ $calls{$function}[0] });
		check_call($function, 'ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()',
			'duplicate', "$database: $function behind a commit that no standby has");
	}
	$_->quit foreach $caller, $other;
}

$node->stop;
done_testing();
