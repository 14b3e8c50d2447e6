# Follows the diagnoses and remedies of docs/operations/troubleshooting.md on both editions, as the
# role that idem_setup() was given.  099_administration.pl has the renames, clones and restores.
#
# Subject: health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $page = 'docs/operations/troubleshooting.md';
my %installation = (extension => 'CREATE EXTENSION idem_inbox;', portable => IdemPortable::script());
my %installer = (extension => 'root', portable => 'master');
my $node = IdemTest::new_node('main', extension => 0, conf => [ 'log_statement = none', 'autovacuum = off' ]);
my $edition;

sub as
{
	my ($role, $sql) = @_;

	return $node->safe_psql('shop', "SET search_path = inbox, public; $sql", extra_params => [ '-U', $role ]) =~ s/\n/ /gr;
}

sub app
{
	my ($sql) = @_;

	return as('app', $sql);
}

sub error_of
{
	my ($role, $sql) = @_;

	return ($node->psql('shop', $sql, extra_params => [ '-U', $role ]))[2];
}

# Does the work if the delivery is claimed, and returns the outcome.
sub deliver
{
	my ($id, $origin, $role) = @_;

	return as($role // 'app', qq{
		BEGIN;
		SELECT outcome, outcome = 'claimed' AS is_claimed
		FROM idem_deliver(text '$id', 'orders', 'Dune', origin => '@{[ $origin // 'new' ]}') outcome \\gset
		\\if :is_claimed
			INSERT INTO work VALUES ('$id');
			SELECT idem_done() \\gset
		\\endif
		COMMIT;
		\\echo :outcome});
}

sub run_retry_loop
{
	while (my $id = app(q{SELECT message_id FROM idem_take('orders')}))
	{
		deliver($id, 'stored');
	}
	return;
}

sub work
{
	return app('SELECT id FROM work ORDER BY 1');
}

sub park
{
	my ($id) = @_;

	return app("SELECT idem_fail('$id', 'orders', 'no address', 'Dune', retry => false)");
}

sub settle
{
	my ($id, $action) = @_;

	is(app("SELECT idem_settle('$id', 'orders', 'letter', '$action')"), 't', "$action $id");
	return;
}

sub pass_time
{
	return as('root', q{SELECT idem_age('2 hours')});
}

sub test_hanging_claim
{
	my @sessions;

	foreach my $state ('idle in transaction', 'active')
	{
		push @sessions, $node->background_psql('shop', extra_params => [ '-U', 'app' ]);
		$sessions[-1]->query_until(qr/sent/, "BEGIN;\n\\echo sent\nSELECT inbox.idem_claim('m', 'orders');\n");
		$node->poll_query_until('shop', qq{
			SELECT count(*) = 1 FROM pg_stat_activity WHERE query ~ '^SELECT inbox.idem_claim' AND state = '$state'
			  AND wait_event_type IN ('Client', 'Lock')}) or die 'timed out';
	}
	like(as($_, example($page, 'who-waits')), qr/^\d+\|\d+\|idle in transaction\|[^|]+$/, "$_ sees who waits")
	  foreach qw(app exporter);
	is(app(q{BEGIN; SELECT idem_claim('m', 'orders', max_wait => '10 ms')}), 'busy', 'max_wait limits the wait');
	$_->quit foreach @sessions;
	return;
}

sub test_idle_blocker
{
	my $work = sub { "BEGIN; SELECT inbox.idem_claim('$_[0]', 'orders'); INSERT INTO public.work VALUES ('$_[0]')" };
	my $connect = sub { $node->background_psql('shop', extra_params => [ '-U', 'app' ]) };
	my $old = $connect->();
	my $pid = $old->query_safe('SELECT pg_backend_pid()');

	$old->query_safe($work->('old'));
	as('root', q{ALTER ROLE app SET idle_in_transaction_session_timeout = '100 ms'});
	my $new = $connect->();
	as('root', 'ALTER ROLE app RESET idle_in_transaction_session_timeout');
	# One request, so that the timeout cannot strike between its statements.
	$new->query_until(qr/claimed/, $work->('new') =~ s/;/\\;/gr . ";\n");
	is(deliver('new'), 'claimed', 'the timeout ends a new blocker');
	is(app(q{BEGIN; SELECT idem_claim('old', 'orders', max_wait => '10 ms')}), 'busy', 'but not the current one');
	app("SELECT pg_terminate_backend($pid)");
	is(deliver('old'), 'claimed', 'pg_terminate_backend() ends that');
	is(work(), 'new old', 'each message takes effect once');
	$_->quit foreach $old, $new;
	return;
}

sub test_duplicate_without_work
{
	park($_) foreach qw(dismissed failed);
	settle('dismissed', 'dismiss');
	app(q{SELECT idem_claim('empty', 'orders'), idem_complete()});
	is(join(' ', map { deliver($_) } qw(dismissed empty failed)), 'duplicate duplicate duplicate', 'all are duplicates');
	is(app('SELECT message_id FROM idem_attention'), 'failed', 'idem_attention lists the stored one');
	is(app(q{SELECT message_id FROM idem_dead_letters WHERE settled_as = 'dismissed'}), 'dismissed', 'the dismissed one');
	is(app(q{SELECT received_at < now() FROM idem_inbox WHERE message_id = 'empty'}), 't', 'the time of the record');

	settle('dismissed', 'restore');
	settle($_, 'replay') foreach qw(dismissed failed);
	run_retry_loop();
	app(q{SELECT idem_forget('empty', 'orders')});
	deliver($_) foreach qw(dismissed empty failed);
	is(work(), 'dismissed empty failed', 'each remedy does the work once');
	return;
}

sub test_parked_overdue_and_held
{
	park('parked');
	park('first');
	app(q{
		BEGIN;
		SELECT idem_set_key('first', 'orders', 'customer-7');
		SELECT idem_receive(id, 'orders', 'Dune') FROM unnest('{held, overdue}'::text[]) id;
		SELECT idem_set_key('held', 'orders', 'customer-7');
		COMMIT});
	pass_time();
	is(app(q{SELECT state FROM idem_attention WHERE message_id = 'parked'}), 'parked', 'parked');
	is(app(q{SELECT message_id FROM idem_attention WHERE due_at < now() - '1 hour'::interval}), 'overdue', 'overdue');
	is(app('SELECT message_id FROM idem_keyed_letters WHERE held'), 'held', 'held');
	run_retry_loop();
	is(work(), 'overdue', 'a retry loop takes only what is due');
	app(q{SELECT idem_replay('orders', ARRAY['parked'])});
	settle('first', 'dismiss');
	run_retry_loop();
	is(work(), 'held overdue parked', 'a replay and a dismissal release the others');
	return;
}

sub test_copy_of_parked_message
{
	is(app(q{SELECT idem_deliver('m', 'orders', 'Dune', origin => 'redelivered')}), 'stored', 'a redelivery is stored');
	pass_time();
	is( app(q{
			SELECT idem_defer(message_id, 'orders', body, origin => 'stored', reason => 'unknown recipient', code => '22000')
			FROM idem_take('orders')}),
		'parked', 'its first try parks it');
	is(join(' ', map { deliver('m') } 1 .. 2) . work(), 'duplicate duplicate', 'no copy runs it');
	return;
}

sub test_substitute
{
	app(q{SELECT idem_defer(text '', 'orders', 'Dune', reason => 'no id')});
	my $id = app('SELECT message_id FROM idem_attention');

	like($id, qr/^substitute:/, 'it has a substitute id');
	settle($id, 'replay');
	run_retry_loop();
	is(app('SELECT state FROM idem_attention') . work(), 'parked', 'a replay only parks it again');
	deliver('valid');
	settle($id, 'dismiss');
	is(app('TABLE idem_attention') . work(), 'valid', 'it runs under a valid id');
	return;
}

sub test_without_body
{
	app(q{
		SELECT idem_dead('dead', 'orders', 'no address');
		SELECT idem_fail('failed', 'orders', 'timeout', NULL::bytea);
		SELECT idem_fail('parked', 'orders', 'no address', NULL::bytea, retry => false)});
	settle('dead', 'forget');
	deliver($_) foreach qw(dead failed parked) x 2;
	is(app('TABLE idem_attention') . work(), 'dead failed parked', 'a published copy runs once');
	return;
}

sub test_position_and_attempt
{
	app(q{
		SELECT idem_dead_position('topic', 7, 'orders', 'no address', after => -1);
		SELECT idem_begin(id, 'orders') FROM unnest('{happened, lost}'::text[]) id;
		SELECT idem_dead_attempt(id, 'orders', 1, 'no such card') FROM unnest('{happened, lost}'::text[]) id});
	is(app('SELECT kind FROM idem_letter ORDER BY kind::text'), 'attempt attempt position', 'their kinds');
	settle(app(q{SELECT message_id FROM idem_letter WHERE kind = 'position'}), 'dismiss');
	is(app(q{SELECT idem_claim_position('topic', n, 'orders'), idem_complete() FROM generate_series(7, 8) n}),
		'duplicate|f claimed|t', 'only the copy at a new position runs');
	settle('lost', 'forget');
	settle('happened', 'dismiss');
	is(app(q{SELECT outcome FROM unnest('{happened, lost}'::text[]) id, idem_begin(id, 'orders')}),
		'duplicate claimed', 'only the side effect that was lost begins again');
	return;
}

sub test_outgoing
{
	app(qq{SELECT idem_enqueue_text('orders', '$_', '', ordering_key => 'customer-7')}) foreach qw(first second);
	app(q{SELECT idem_unsent_fail(id, 'no such queue', retry => false) FROM idem_outbox WHERE destination = 'first'});
	is(app('SELECT destination, error FROM idem_outbox WHERE parked'), 'first|no such queue', 'the failed message');
	is(app('SELECT ordering_key FROM idem_ordering_keys'), 'customer-7', 'the key that it holds back');
	app(q{SELECT idem_replay('orders')});
	like(app(q{SELECT destination FROM idem_unsent_take('orders', older_than => '0')}), qr/^first/, 'a replay releases it');
	return;
}

sub test_old_records
{
	is(app('SELECT count(*) > 0 FROM (SELECT waits_for FROM idem_generation) generations'), 't', 'what maintenance waits for')
	  if $edition eq 'extension';
	is(app(q{SELECT count(*) FROM idem_health() WHERE "check" = 'maintenance'}), 1, 'whether it runs');
	return;
}

sub test_new_role
{
	my $setup = q{SELECT inbox.idem_setup('{orders}', role => 'app2')};
	my ($grant, $revoke, $hand_over) = map { (example(@$_) =~ s/\bapp\b/app2/r =~ s/inventory/orders/r =~ /(.*);/)[0] }
	  [ 'docs/start/production.md', 'application' ], [ 'docs/operations/security.md', 'revoke' ],
	  [ 'docs/operations/sharing.md', 'hand-over' ];

	deliver('old');
	like(error_of('app2', q{SELECT inbox.idem_seen('old', 'orders')}), qr/permission denied/, 'the new role is refused');
	my ($role, @hinted) = error_of($installer{$edition}, $setup) =~
	  /HINT: +If both roles serve one application, have role (\w+) run (.*?); .* run (.*?); .* Only another application/;
	is_deeply(\@hinted, [ $grant, $hand_over ], 'the hint and the pages agree');
	as($role, $grant);
	is(join(' ', map { deliver($_, 'new', 'app2') } qw(old granted)), 'duplicate claimed', 'with the grant, it has the records');

	as($role, "$revoke; $hand_over; $setup");
	is(join(' ', map { deliver($_, 'new', 'app2') } qw(old new)), 'duplicate claimed', 'and so it has after a handover');
	like(error_of('app', q{SELECT inbox.idem_seen('old', 'orders')}), qr/permission denied/, 'the old role is locked out');
	return;
}

sub test_lost_messages
{
	deliver('processed');
	park('parked');
	app(q{SELECT idem_receive('received', 'orders', 'Dune')});
	run_retry_loop();
	my $lost = app(q{CREATE TEMP TABLE sent_ids AS SELECT unnest('{processed, parked, received, lost}'::text[]) AS id;}
		  . example('docs/operations/older-versions.md', 'lost-messages'));

	is($lost, 'lost', 'the query of the upgrade notes finds only the lost message');
	deliver($_) foreach qw(processed lost);
	is(work(), 'lost processed received', 'publishing again repeats nothing');
	return;
}

my @cases = (
	'lost messages' => \&test_lost_messages,
	'a claim hangs' => \&test_hanging_claim,
	'its blocker is idle' => \&test_idle_blocker,
	'a duplicate lacks its work' => \&test_duplicate_without_work,
	'a message is parked, overdue or held' => \&test_parked_overdue_and_held,
	'a copy of a parked message arrives' => \&test_copy_of_parked_message,
	'a message has a substitute id' => \&test_substitute,
	'a message has no body' => \&test_without_body,
	'a position or an attempt is stored' => \&test_position_and_attempt,
	'an outgoing message waits' => \&test_outgoing,
	'old records stay' => \&test_old_records,
	'the application gets a new role' => \&test_new_role);

$node->safe_psql('postgres', q{
	CREATE ROLE root LOGIN SUPERUSER;
	CREATE ROLE master LOGIN CREATEROLE;
	CREATE ROLE app LOGIN;
	CREATE ROLE app2 LOGIN;
	CREATE ROLE exporter LOGIN IN ROLE pg_monitor});

foreach my $name (qw(extension portable))
{
	$edition = $name;
	$node->safe_psql('postgres', 'CREATE DATABASE shop OWNER master');
	as($installer{$edition}, qq{
		CREATE TABLE public.work (id text); GRANT ALL ON work TO app, app2;
		CREATE SCHEMA inbox; SET search_path = inbox;
		$installation{$edition}
		SELECT idem_setup('{orders}', role => 'app', guards => false)});

	foreach my $number (grep { $_ % 2 == 0 } keys @cases)
	{
		subtest "$edition: $cases[$number]" => $cases[ $number + 1 ];
		as('root', 'SELECT idem_reset(); TRUNCATE work');
	}
	$node->safe_psql('postgres', 'DROP DATABASE shop WITH (FORCE)');
}

$node->stop;
done_testing();
