# The worker logs once when a record comes to need a person's attention, not at
# every round.
#
# Subject: worker watch
# Depth: quick
# Tags: clock

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	preload => 1,
	conf => [ "idem_inbox.naptime = '1s'", "listen_addresses = '127.0.0.1'" ]);

# Two maintenance runs have ended from now on, the second of which began then.
sub wait_for_runs
{
	foreach (1 .. 2)
	{
		my $now = $node->safe_psql('postgres', 'SELECT clock_timestamp()');

		IdemTest::poll($node, "SELECT counted_at > '$now' FROM idem_ring");
	}
	return;
}

# The message ids logged so far, each as often as it was.
sub logged
{
	my $log = slurp_file($node->logfile);

	return join ' ', sort $log =~ /message "([^"]*)" of consumer "mail" needs attention/g;
}

sub attention
{
	return $node->safe_psql(
		'postgres', q{
		SELECT string_agg(concat_ws(' ', message_id, reason, attempt, role, application_name), '; '
						  ORDER BY message_id) FROM idem_attention});
}

# Left over; in progress; all the others are no concern.
$node->safe_psql(
	'postgres', q{
	CREATE ROLE mailer;
	GRANT EXECUTE ON FUNCTION idem_claim, idem_begin, idem_complete TO mailer;
	SET ROLE mailer;
	SET application_name = 'mailer 1';
	SELECT idem_begin('left', 'mail');
	SELECT idem_begin('leased', 'mail', lease => '1 hour');
	SELECT idem_begin('completed', 'mail'), idem_complete('completed', 'mail');
	SELECT idem_claim('claimed', 'mail')});
$node->wait_for_log(qr/message "left" of consumer "mail" needs attention/);
wait_for_runs();
is(logged(), 'left', 'logged once, and nothing else');
like(
	slurp_file($node->logfile),
	qr/LOG: +message "left".*\n.*DETAIL: +Attempt 1, received at .*, is not completed\.\n.*HINT: +See idem_attention\./,
	'with attempt and age');
is(attention(), 'left lease ran out 1 mailer mailer 1',
	'who claimed is not forgotten');

# By TCP, so is from where.
my $dsn = $node->connstr('postgres') =~ s/host=\S+/host=127.0.0.1/r;
command_like(
	[ 'psql', '-XAt', '-d', $dsn, '-c', q{SELECT outcome FROM idem_begin('m-1', 'remote')},
		'-c', q{SELECT claimed_by ->> 'client_addr' FROM idem_takeover_next('remote')},
		'-c', q{SELECT idem_complete('m-1', 'remote', attempt => 2)} ],
	qr/^claimed\n127\.0\.0\.1\nt$/, 'who claimed by TCP, from where');

# Taken over, it is another attempt.
is($node->safe_psql('postgres', q{SELECT idem_takeover('left', 'mail')}),
	'2', 'taken over');
$node->wait_for_log(qr/message "left"[^\n]*\n[^\n]*DETAIL: +Attempt 2/);
wait_for_runs();
is(logged(), 'left left', 'the next attempt is logged once');

# Extended, it is not.
is( $node->safe_psql(
		'postgres', q{SELECT idem_extend('left', 'mail', '0', 2) IS NOT NULL}),
	't', 'extended');
wait_for_runs();
is(logged(), 'left left', 'the same attempt is not logged again');

# Completed, it has the result that it was completed with.
is( $node->safe_psql(
		'postgres', q{
		SELECT idem_complete('left', 'mail', '"sent"', attempt => 2),
			   idem_result('left', 'mail')}),
	't|"sent"', 'completed');

# In progress for long.
$node->append_conf('postgresql.conf', "idem_inbox.attention_after = '1s'");
$node->reload;
$node->wait_for_log(qr/message "leased" of consumer "mail" needs attention/);
wait_for_runs();
is(logged(), 'leased left left', 'in progress for long: logged once');
is(attention(), 'leased in progress for long 1 mailer mailer 1',
	'and listed');

# Another worker, another server, and the finished records packed.
$node->restart;
$node->safe_psql('postgres', 'SELECT idem_pack()');
is($node->safe_psql('postgres', 'SELECT message_id FROM idem_record'),
	'leased', 'an unfinished record stays a row');
wait_for_runs();
is(logged(), 'leased left left', 'not logged again after a restart and packing');

# The worker does not wait for who is just completing it.
my $session = $node->background_psql('postgres');
$session->query_safe(
	q{SELECT idem_begin('slow', 'mail');
	  BEGIN; SELECT idem_complete('slow', 'mail')});
wait_for_runs();
wait_for_runs();
is(logged(), 'leased left left', 'a completion is open');
$session->query_safe('ROLLBACK');
$session->quit;
$node->wait_for_log(qr/message "slow" of consumer "mail" needs attention/);
wait_for_runs();
is(logged(), 'leased left left slow', 'it was rolled back');

# More than are logged in one round.
my $before = logged();
$node->safe_psql('postgres',
	q{SELECT idem_begin('many', 'mail' || n) FROM generate_series(1, 150) n});
my $count = sub {
	my $log = slurp_file($node->logfile);
	my %times;

	$times{$1}++ while $log =~ /message "many" of consumer "(mail\d+)" needs/g;
	return join ' ', scalar(keys %times),
	  scalar(grep { $_ != 1 } values %times);
};
foreach (1 .. 10)
{
	wait_for_runs();
	last if $count->() =~ /^150 /;
}
wait_for_runs();
is($count->(), '150 0', 'many are logged, once each');
is(logged(), $before, 'and no others');

# A delivery with other content is logged when it comes, by who got it.
$node->safe_psql(
	'postgres', q{
	SELECT idem_claim('m', 'mail', '\x01');
	SELECT idem_claim('m', 'mail', '\x02')});
wait_for_runs();
my $log = slurp_file($node->logfile);
is(scalar(() = $log =~ /message "m" was delivered to consumer "mail" with other content/g),
	1, 'a mismatch is logged once a delivery');
is(logged(), $before, 'and not by the worker');

# What a runner leaves if an effect with an idempotency window of a day fails.
$node->append_conf('postgresql.conf', "idem_inbox.attention_after = '1h'");
$node->reload;
$node->safe_psql(
	'postgres', q{
	CREATE FUNCTION fail(key text, consumer text DEFAULT 'shop',
						 next_step text DEFAULT '. A runner may repeat the call within 86340 seconds of the first.')
	RETURNS bool LANGUAGE sql AS $$
		SELECT idem_begin('effect:' || key, consumer, lease => '0');
		SELECT idem_unsent_report(consumer, idem_enqueue(consumer, key, '',
				jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key))), 0,
			format(E'OSError: 503\nThe outcome of effect:%s is unknown%s', key, next_step), true, '2 hours')
	$$;
	SELECT idem_register('shop'), idem_register('other');
	SELECT fail(key) FROM unnest('{repeated,parked,untried,expired}'::text[]) key;
	SELECT fail('repeated', 'other', ' until the provider or an operator settles it.')});

sub logged_effects
{
	wait_for_runs() foreach 1 .. 2;
	my $text = slurp_file($node->logfile);
	my @found;

	push @found, "$2/$1" while $text =~ /message "effect:(\w+)" of consumer "(\w+)" needs attention/g;
	return join ' ', sort @found;
}

$node->wait_for_log(qr/message "effect:repeated" of consumer "other" needs attention/);
is(logged_effects(), 'other/repeated', 'only the effect that no runner will repeat is logged');

# The runner of "untried" has stopped, and the window of "expired" ends before its next try.
$node->safe_psql(
	'postgres', q{
	SELECT idem_age('1 hour');
	SELECT idem_takeover('effect:repeated', 'shop', '0');
	UPDATE idem_outbox SET due_at = now() - interval '5 min' WHERE destination = 'repeated';
	UPDATE idem_outbox SET due_at = now() - interval '11 min' WHERE destination = 'untried';
	UPDATE idem_outbox SET due_at = now() + interval '23 hours' WHERE destination = 'expired';
	UPDATE idem_outbox SET due_at = 'infinity', parked = true WHERE destination = 'parked'});
is(logged_effects(), 'other/repeated shop/expired shop/parked shop/untried',
	'the others are logged once if no repetition comes, and a repetition is not');
like(
	slurp_file($node->logfile),
	qr/message "effect:untried".*\n.*\n.*HINT: +Its repetition has been due .* Start a runner/,
	'the hint says if a runner is missing');

# The worker acts as the tables' owner, and a new one may not read idem_attention.
$node->safe_psql(
	'postgres', q{
	CREATE ROLE new_owner;
	SELECT format('ALTER TABLE %s OWNER TO new_owner', oid::regclass)
	FROM pg_class WHERE relname ~ '^idem_' AND relkind = 'r' \gexec});
$node->wait_for_log(qr/message "effect:repeated" of consumer "shop" needs attention/);
unlike(slurp_file($node->logfile), qr/permission denied/,
	'without the right to see repetitions, the worker logs the effect instead of failing');

$node->stop;
done_testing();
