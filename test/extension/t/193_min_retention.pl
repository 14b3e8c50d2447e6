# The minimum retention: what it withstands, the advice about it, and how it travels.
#
# Subject: maintenance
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

my $node = IdemTest::new_node('main', extension => 0, init => { allows_streaming => 'logical' },
	conf => [ 'autovacuum = off', 'log_statement = none', "wal_retrieve_retry_interval = '100ms'",
		'max_logical_replication_workers = 6', 'max_sync_workers_per_subscription = 4' ]);
my %installation = (extension => 'CREATE EXTENSION idem_inbox', portable => IdemPortable::script());
my %minimum = (
	extension => 'SELECT max(min_retention) FROM idem_generation',
	portable => 'SELECT max(min_retention) FROM idem_setting');
my $fill = q{SELECT idem_claim('m', 'c'); SELECT idem_pack(); SELECT idem_maintain();};
my $finding = q{FROM idem_health() WHERE "check" = 'retention' AND status <> 'ok'};
my ($edition, $database);

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql($database, $sql);
}

sub messages
{
	my ($sql, $role) = @_;

	return ($node->psql($database, $sql, extra_params => [ $role ? ('-U', $role) : () ]))[2];
}

sub new_inbox
{
	my ($name, $sql) = @_;

	$database = "${edition}_$name";
	$node->safe_psql('postgres', "CREATE DATABASE $database TEMPLATE $edition");
	sql($sql) if $sql;
	return;
}

# Whether the record of $fill is still there after so many more days.
sub survives
{
	my ($days) = @_;

	sql("SELECT idem_age('$days days');" . 'SELECT idem_maintain();' x 4);
	return sql(q{SELECT idem_seen('m', 'c')}) eq 't';
}

sub has_minimum
{
	my ($expected, $name) = @_;

	is(sql($minimum{$edition}), $expected, "$edition: $name");
	like(messages(q{SELECT idem_set_retention('29 days')}), qr/ERROR: .* below the minimum of $expected/, 'and it is enforced');
	return;
}

sub test_lowering
{
	new_inbox('lowered', "SELECT idem_set_min_retention('90 days'); $fill");
	like(messages(q{SELECT idem_set_retention('30')}), qr/ERROR: .*HINT: .*Write the unit in full(?!.*NULL)/s,
		"$edition: a missing unit is no reason to remove the minimum");
	foreach my $call ([ min_retention => '60 days' ], [ retention => '30 days' ])
	{
		my ($function, $value) = @$call;
		my ($hint) = messages("SELECT idem_set_$function('$value')") =~ /HINT: .*(BEGIN; .* COMMIT;)/ or die 'no hint';
		my $offset = -s $node->logfile;

		like(messages($hint), qr/WARNING: .* is removed, and the retention is now 90 days$/m, "$edition: a removal names the retention");
		ok($node->log_contains(qr/LOG: +idem_set_min_retention\(\) removes the minimum retention of \d+ days/, $offset), 'and is logged');
		is(sql($minimum{$edition}), $value, "$edition: the hint of idem_set_$function() lowers the minimum");
	}
	ok(survives(40), "$edition: that alone deletes nothing");
	sql(q{SELECT idem_set_retention('30 days')});
	ok(!survives(1), 'but the refused call now works');
	sql(example('docs/operations/retention.md', 'lower') =~ s/inbox[.]//gr);
	is(sql($minimum{$edition}), '20 days', "$edition: the manual's statements lower it too");
	return;
}

sub test_concurrent_calls
{
	new_inbox('concurrent', $fill);
	foreach my $case (
		[ q{idem_set_min_retention('30 days')}, q{idem_set_retention('1 day')}, qr/below the minimum/, '30 days' ],
		[ q{idem_set_min_retention('60 days')}, q{idem_set_min_retention('40 days')}, qr/stays at 60 days/, '60 days' ],
		[ q{idem_set_retention('90 days')}, q{idem_set_min_retention('70 days')}, qr/^$/, '90 days' ])
	{
		my ($first_call, $second_call, $message, $retention) = @$case;
		my ($holder, $waiter) = map { $node->background_psql($database, on_error_stop => 0) } 1, 2;

		$holder->query_safe("BEGIN; SELECT $first_call");
		$waiter->query_until(qr/started/, "\\echo started\nSELECT $second_call;\n");
		IdemTest::poll($node, 'SELECT bool_or(NOT granted) FROM pg_locks');
		is(messages(q{SET lock_timeout = '10s'; SELECT idem_claim(gen_random_uuid(), 'c')}), '', "$edition: a claim does not wait");
		$holder->query_safe('COMMIT');
		$waiter->query('');
		like($waiter->{stderr}, $message, "$edition: $second_call sees $first_call");
		is(sql(q{SELECT idem_get_retention('c')}), $retention, 'and the longer value applies');
		$_->quit foreach $holder, $waiter;
	}
	return;
}

sub test_copies
{
	new_inbox('source', "SELECT idem_set_min_retention('30 days'); $fill");
	my $source = $database;
	my ($whole, $data) = map { (run_command([ 'pg_dump', @$_, $node->connstr($source) ]))[0] } [], ['--data-only'];

	$database = "${edition}_restored";
	$node->safe_psql('postgres', "CREATE DATABASE $database");
	sql($whole);
	has_minimum('30 days', 'a dump has the minimum');

	foreach my $case ([ 20, '30 days' ], [ 60, '60 days' ])
	{
		my ($own, $higher) = @$case;

		new_inbox("loaded_$own", "SELECT idem_set_min_retention('$own days')");
		sql($data);
		has_minimum($higher, "the higher one applies after data is loaded into an inbox with $own days");
	}
	new_inbox('unmaintained', q{SELECT idem_set_retention('20 days')});
	sql($data);
	sql(q{SELECT idem_set_min_retention(NULL)});
	is(sql(q{SELECT idem_get_retention('c')}), '30 days', "$edition: removing a loaded minimum shortens nothing");

	$database = "${edition}_loaded_60";
	ok(survives(50), "$edition: the higher minimum also applies to maintenance");
	is(sql("SELECT detail $finding"), '', 'and the retention is healthy');
	sql('SELECT idem_set_min_retention(NULL)');
	is(sql($minimum{$edition}), '', "$edition: NULL removes both");

	$node->safe_psql($source, "CREATE PUBLICATION p FOR ALL TABLES; SELECT pg_create_logical_replication_slot('s', 'pgoutput')");
	new_inbox('subscriber', "CREATE SUBSCRIPTION s CONNECTION '" . $node->connstr($source) =~ s/'/''/gr . "' PUBLICATION p WITH (create_slot = false)");
	$node->poll_query_until($database, q{SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel}) or die 'not synchronized';
	is(sql($minimum{$edition}), '30 days', "$edition: a subscriber copies the minimum");
	$node->safe_psql($source, q{SELECT idem_set_min_retention('45 days')});
	$node->wait_for_catchup('s');
	sql('DROP SUBSCRIPTION s');
	has_minimum('45 days', 'it follows a change, and keeps that after the cut-over');
	return;
}

sub test_setting_table
{
	new_inbox('updated', q{SELECT idem_set_min_retention('30 days')});
	like(messages(q{UPDATE idem_setting SET retention = '30'}), qr/ERROR: .*min_retention_check/, 'an UPDATE cannot go below the minimum');

	new_inbox('two_rows', q{UPDATE idem_setting SET retention = '20 days', lease = '1 min'; INSERT INTO idem_setting DEFAULT VALUES});
	is(sql(q{SELECT FROM idem_set_min_retention('30 days'); SELECT retention, lease FROM _idem_settings()}),
		'30 days|00:01:00', 'of two rows, the same one applies afterwards');

	new_inbox('no_row', q{DELETE FROM idem_setting; SELECT idem_set_min_retention('7 days')});
	is(sql('SELECT retention, min_retention FROM idem_setting'), '14 days|7 days', 'an empty inbox without a row gets the default retention');
	sql("$fill DELETE FROM idem_setting");
	like(messages(q{SELECT idem_set_min_retention('30 days')}), qr/ERROR: .* is empty.*HINT: +Call idem_set_retention\(\) first/s,
		'if there are records, the call chooses no retention for them');
	sql(q{SELECT idem_set_retention('90 days'); SELECT idem_set_min_retention('30 days')});
	ok(survives(40), 'but works after the hint');
	return;
}

# move COMMAND: runs it in portable/, and returns what it has printed.
sub move
{
	my ($command) = @_;

	local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, $database);
	return join "\n", run_command([ 'env', '-C', IdemPortable::path('portable'), 'sh', '-c', $command ]);
}

sub test_moves
{
	my %to = map { $_ => example('docs/operations/moving.md', "to-$_") } qw(portable extension);

	new_inbox('moved', "SELECT idem_set_min_retention('30 days'); SELECT idem_set_retention('35 days'); $fill");
	foreach my $case ([ portable => undef, 30 ], [ extension => 2, 30 ], [ portable => 40, 40 ], [ extension => 50, 50 ])
	{
		my ($target, $own, $higher) = @$case;
		my $preparation = $own ? qq{-c "SELECT idem_set_min_retention('$own days')"} : '';

		$edition = $target;
		unlike(move($to{$edition} =~ s/(?=-f import)/$preparation /r), qr/ERROR/, "the move to the $edition edition works");
		has_minimum("$higher days", "the higher minimum applies after a move");
		is(sql(q{SELECT idem_get_retention('c')}), ($higher > 35 ? $higher : 35) . ' days', 'and so does the longer retention');
	}

	move($to{portable});
	sql(q{INSERT INTO idem_setting (retention) VALUES ('90 days')});
	move($to{extension});
	has_minimum('50 days', 'the export takes it from any row');
	return;
}

foreach my $name (qw(portable extension))
{
	$edition = $name;
	$node->safe_psql('postgres', "CREATE DATABASE $edition");
	$node->safe_psql($edition, $installation{$edition});

	test_lowering();
	test_concurrent_calls();
	test_copies();
	test_setting_table() if $edition eq 'portable';
}
test_moves();

new_inbox('granted', q{
	CREATE ROLE ops LOGIN; CREATE ROLE consumer LOGIN; SELECT idem_grant('ops', 'operator'), idem_grant('consumer', 'consumer')});
is(messages(q{SELECT idem_set_min_retention('30 days')}, 'ops'), '', 'an operator may set the minimum');
like(messages('SELECT idem_set_min_retention(NULL)', 'consumer'), qr/permission denied/, 'and a consumer may not');
sql('REVOKE ALL ON FUNCTION idem_set_min_retention FROM ops');
is(sql(q{SELECT status FROM idem_health() WHERE "check" = 'privileges'}), 'ok', 'idem_health() does not miss that grant');

$node->stop;
done_testing();
