# Follows docs/sql/plpgsql.md on all three forms.  Each request is one statement, under the roles that PostgREST has
# on Supabase.  test/extension/portable/http_clients.js runs the page's JavaScript.
#
# Subject: examples
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemManual qw(send_sql await_output end_session);
use IdemPortable;
use IdemStarter qw(starter_script session_as ask answers_as);
use IdemTest;
use Test::More;

my $page = 'docs/sql/plpgsql.md';
my $node = IdemTest::new_node('main', extension => 0);
my $form;

sub as
{
	my ($role, $sql) = @_;

	return $node->safe_psql($form, $sql, extra_params => [ '-U', $role ]);
}

# The form's SQL, and the access for app.
sub install_form
{
	my $grant = example('docs/start/production.md', 'application');
	my $starter = starter_script();
	my $portable = IdemPortable::script();

	if ($form eq 'extension')
	{
		as('root', example('docs/start/production.md', 'install') . $grant);
	}
	elsif ($form eq 'portable')
	{
		as('shop', example('docs/start/production.md', 'install-portable') =~ s/^-- the text of .*/$portable/mr . $grant);
	}
	else
	{
		as('shop', example('docs/start/production.md', 'install-starter') =~ s/^-- the text of .*/$starter/mr
			  . example('docs/start/production.md', 'grant-starter'));
	}
	return;
}

# request ROLE, SQL [, MODE]: the transaction in which PostgREST runs a request, without its COMMIT.
sub request
{
	my ($role, $sql, $mode) = @_;

	return ('BEGIN ' . ($mode // ''), "SET LOCAL ROLE $role", $sql);
}

sub reserve
{
	my ($id, $book, $copies) = @_;

	return sprintf q{SELECT public.reserve('%s', '%s', %s)}, $id, $book // 'Dune', $copies // 1;
}

# call SESSION, ROLE, SQL [, MODE]: a whole request.
sub call
{
	my ($session, @request) = @_;

	return ask($session, request(@request), 'COMMIT');
}

sub reserved
{
	return as('shop', q{SELECT reserved FROM stock WHERE title = 'Dune'});
}

sub test_deliveries
{
	my ($api) = @_;

	is(join(' ', map { call($api, 'app', reserve('a')) } 1, 2) . ' ' . reserved(), 't f 1', "$form: a copy is skipped");
	is(answers_as($node, $form, 'shop', (reserve('b')) x 2) . ' ' . reserved(), 't f 2', "$form: also for the owner, in autocommit mode");

	is(join(' ', map { call($api, 'app', reserve('c', @$_)) } [ 'Emma', 1 ], [ 'Dune', 'NULL' ], [ 'Dune', 0 ]),
		'P0001 P0001 P0001', "$form: an unknown book and a bad number are errors");
	as('shop', 'ALTER TABLE stock ENABLE ROW LEVEL SECURITY');
	is(call($api, 'app', reserve('c')), 'P0001', "$form: so is a hidden row");
	as('shop', 'ALTER TABLE stock DISABLE ROW LEVEL SECURITY');
	is(call($api, 'app', reserve('c'), 'READ ONLY'), '25006', "$form: and a GET");
	is(call($api, 'app', reserve('c')) . ' ' . reserved(), 't 3', "$form: none of them has used up the id");
	is(call($api, 'app', q{SELECT public.reserve(NULL, 'Dune', 1)}), '22004', "$form: a missing id is an error");
	return;
}

sub test_race
{
	my ($api, $other) = @_;

	foreach my $case ([ 'COMMIT', 'f' ], [ 'ROLLBACK', 't' ])
	{
		my ($end, $ran) = @$case;
		my $before = reserved();

		ask($api, request('app', reserve($end)));
		is(ask($other, 'BEGIN', 'SET LOCAL ROLE app', 'SET LOCAL statement_timeout = 50', reserve($end), 'COMMIT'),
			'57014', "$form: a copy's wait counts toward its timeout");
		send_sql($other, join ";\n", request('app', reserve($end)), 'COMMIT');
		IdemTest::poll($node, 'SELECT count(*) = 1 FROM pg_locks WHERE NOT granted');
		ask($api, $end);
		is(await_output($other) . (reserved() - $before), "$ran\n1", "$form: after the first copy's $end, the work has run once");
	}
	return;
}

# The session has cached its plans as app, and PostgreSQL checks USAGE on a schema only when it parses.
sub test_visitors
{
	my ($api) = @_;
	my $functions = 'public.reserve, public.maintain_inbox';
	my @calls = (reserve('yet-to-come'), 'SELECT public.maintain_inbox()');

	as('shop', "GRANT EXECUTE ON FUNCTION $functions TO PUBLIC");
	call($api, 'app', $_) foreach map { (reserve("warm-$_"), $calls[1]) } 1 .. 7;
	foreach my $role (qw(anon authenticated))
	{
		is(join(' ', map { call($api, $role, $_) } @calls), '42501 42501', "$form: $role is refused without any REVOKE");
		is(answers_as($node, $form, 'authenticator', "SET ROLE $role", @calls), '42501 42501', "$form: in a new session too");
	}
	is(call($api, 'app', $calls[0]), 't', "$form: the id is not used up");

	as('shop', "REVOKE ALL ON FUNCTION $functions FROM PUBLIC");
	is(call($api, 'app', example($page, 'test')), 'P0004', "$form: the page's test notices a missing REVOKE");
	as('shop', example($page, 'visitors'));
	is(call($api, 'app', example($page, 'test')), '', "$form: and passes after it");
	return;
}

sub test_first_check
{
	my ($api) = @_;
	my $check = 'SELECT public.inbox_health()';

	as('shop', example($page, 'health'));
	is(call($api, 'anon', $check), '42501', "$form: a visitor cannot run the health check");
	like(call($api, 'app', $check), qr/Maintenance has never run/, "$form: the first check warns");
	call($api, 'app', 'SELECT public.maintain_inbox()');
	is(call($api, 'app', $check), '', "$form: unless maintenance has run once");
	return;
}

sub test_maintenance
{
	my ($api, $other) = @_;
	my $maintain = 'SELECT public.maintain_inbox()';
	my $records = $form eq 'starter' ? 'inbox.processed' : 'inbox.idem_inbox';
	my $snapshot = 'ISOLATION LEVEL REPEATABLE READ';

	as('shop', $form eq 'starter'
		? q{INSERT INTO inbox.processed SELECT 'inventory', i FROM generate_series(1, 25000) i;
			UPDATE inbox.processed SET claimed_at = now() - interval '1 year'}
		: q{SELECT count(inbox.idem_import(i, 'inventory')) FROM generate_series(1, 25000) i; SELECT inbox.idem_age('1 year')});

	is(ask($other, request('app', $maintain, $snapshot)), 't', "$form: a batch is being removed");
	is(call($api, 'app', reserve('during'), $snapshot), 't', "$form: a message commits meanwhile, under REPEATABLE READ");
	ask($api, request('app', 'SELECT FROM public.stock LIMIT 0', $snapshot));
	ask($other, 'COMMIT');
	is(ask($api, reserve('across'), 'COMMIT'), 't', "$form: and so does one whose snapshot is older than that batch");

	my $answer = 't';
	$answer = call($other, 'app', $maintain, $snapshot) while $answer eq 't';
	is($answer . ' ' . as('shop', "SELECT string_agg(message_id, ' ' ORDER BY message_id) FROM $records"),
		'f across during', "$form: the job's loop removes all old records, and no others");

	as('shop', 'REVOKE ALL ON FUNCTION inbox.idem_maintain FROM PUBLIC, app');
	is(call($other, 'app', $maintain), '42501', "$form: if maintenance fails");
	is(call($api, 'app', q{SELECT bool_and(public.reserve('next-' || i, 'Dune', 1)) FROM generate_series(1, 1000) i}),
		't', "$form: no message does");
	return;
}

sub test_uuid_argument
{
	my ($api) = @_;
	my $id = '0192e1a0-0000-7000-8000-00000000104a';

	as('shop', 'DROP FUNCTION public.reserve;' . example($page, 'function') =~ s/message_id text/message_id uuid/r);
	is(join(' ', map { call($api, 'app', reserve($_)) } $id, uc $id), 't f', "$form: a uuid argument ignores case");
	as('shop', example($page, 'visitors'));
	is(call($api, 'app', example($page, 'test')), '', "$form: and the page's test works with it");
	return;
}

sub test_search_path
{
	my ($api) = @_;

	as('shop', q{
		CREATE FUNCTION same_title(text, varchar) RETURNS bool RETURN lower($1) = lower($2::text);
		CREATE OPERATOR = (LEFTARG = text, RIGHTARG = varchar, FUNCTION = same_title);
		DROP FUNCTION public.reserve;} . example($page, 'function') =~ s/book text/book varchar/r);
	is(call($api, 'app', reserve('other-case', 'DUNE')), 't', "$form: the work finds the application's operators");
	return;
}

$node->safe_psql('postgres', q{
	CREATE ROLE root LOGIN SUPERUSER;
	CREATE ROLE shop LOGIN;
	CREATE ROLE app NOINHERIT;
	CREATE ROLE anon NOINHERIT;
	CREATE ROLE authenticated NOINHERIT;
	CREATE ROLE authenticator LOGIN NOINHERIT IN ROLE app, anon, authenticated});

foreach my $name (qw(starter portable extension))
{
	$form = $name;
	$node->safe_psql('postgres', "CREATE DATABASE $form OWNER shop");
	as('shop', q{
		ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated;
		ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO anon, authenticated;
		CREATE TABLE stock AS SELECT 'Dune' AS title, 0 AS reserved});
	install_form();
	as('shop', example($page, 'function') . example($page, 'maintenance'));

	my ($api, $other) = map { session_as($node, $form, 'authenticator') } 1, 2;
	test_deliveries($api);
	test_first_check($api) if $form eq 'portable';
	test_race($api, $other);
	test_visitors($api);
	test_maintenance($api, $other) if $form ne 'extension';
	test_uuid_argument($api);
	test_search_path($api);
	end_session($_) foreach $api, $other;
}

$node->stop;
done_testing();
