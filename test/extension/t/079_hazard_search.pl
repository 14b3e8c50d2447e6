# The search for other roles' code follows types, lets a broad grant pass, and stops a call
# as a whole.  078_borrowed_privileges.pl has the other kinds of objects.
#
# Subject: privileges
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main');
my $refusal = qr/controlled by another role than the extension's owner/;
my $fail = q{SELECT idem_fail(gen_random_uuid(), 'c', 'down', 'x')};

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

sub errors
{
	my ($statements) = @_;

	return ($node->psql('postgres', $statements))[2];
}

sub finding
{
	my ($column, $check) = @_;

	return sql(qq{SELECT $column FROM idem_health() WHERE "check" = '} . ($check // 'triggers') . q{'});
}

# Its answers are cached from the second call on.
my $session = $node->background_psql('postgres', on_error_stop => 0);

sub state_in_session
{
	my $output = $session->query("$fail \\gset\n\\echo :SQLSTATE\n");

	$session->{stderr} = '';
	return $output;
}

sql(<<'SQL');
CREATE ROLE app;
CREATE SCHEMA app AUTHORIZATION app;
SELECT idem_grant('app', 'application'), idem_register('c');
SET ROLE app;
CREATE FUNCTION app.accepts(anyelement) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN true; END';
CREATE FUNCTION app.distance(int, int) RETURNS float8 LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1 - $2; END';
CREATE FUNCTION app.compare(int, int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1 - $2; END';
CREATE FUNCTION app.report() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'ran as %', current_user; END$$;
CREATE DOMAIN app.number AS int;
SQL

sub test_broad_grant
{
	sql(join '', map { "GRANT USAGE ON SCHEMA $_ TO app; GRANT ALL ON ALL TABLES IN SCHEMA $_ TO app;" } qw(public idem_inbox_private));
	is(sql(qq{SET ROLE app; $fail; SELECT idem_enqueue_text('c', 'events', 'x') \\gset\nSELECT count(*) FROM idem_unsent_lease('c')}),
		"t\n1", 'after a grant in every schema, failures are stored and the relay leases');
	is(finding('status'), 'ok', 'and the check of triggers finds nothing');

	# The trigger commits while the call waits for the view.
	my $pid = $session->query_safe('SELECT pg_backend_pid()');
	foreach my $answer ('a cached', 'a new')
	{
		my $adder = $node->background_psql('postgres');

		state_in_session() foreach $answer =~ /cached/ ? (1, 2) : ();
		$adder->query_safe(q{
			BEGIN; SET ROLE app;
			CREATE TRIGGER report BEFORE INSERT ON idem_inbox_private._idem_letter EXECUTE FUNCTION app.report();
			CREATE TRIGGER instead INSTEAD OF INSERT ON idem_inbox_private._idem_letter FOR EACH ROW EXECUTE FUNCTION app.report()});
		$session->query_until(qr/started/, "\\echo started\n$fail;\n");
		IdemTest::poll($node, "SELECT pg_blocking_pids($pid) <> '{}'");
		$adder->query_safe('COMMIT');
		$adder->quit;
		like(scalar $session->query('\echo :LAST_ERROR_MESSAGE'), $refusal, "a trigger that is added during a call is refused, with $answer answer");
		$session->{stderr} = '';
		sql(join '', map { "DROP TRIGGER $_ ON idem_inbox_private._idem_letter;" } qw(report instead));
	}

	is( sql(q{
			SELECT string_agg(DISTINCT m[1], ' ')
			FROM pg_proc, regexp_matches(prosrc, '(?:INSERT INTO|UPDATE|DELETE FROM)\s+idem_inbox_private\._(\w+)', 'g') m}),
		'idem_consumer idem_letter idem_outbox idem_quarantine idem_resolution idem_wakeup',
		'the functions write only the views that are locked with their tables');

	sql(finding('hint', 'privileges'));
	is(sql(q{SELECT has_table_privilege('app', 'idem_inbox_private._idem_letter', 'UPDATE')}), 'f',
		'the hint of the check of privileges reaches the private views');
	return;
}

# Each type is the owner's.  It is harmless at first, unless the change is empty.
sub test_types
{
	my $check = 'CHECK (app.accepts(VALUE))';
	my $operators = 'OPERATOR 1 <, OPERATOR 3 =';
	my @types = (
		[ "a domain's constraint", 'CREATE DOMAIN t AS int', "ALTER DOMAIN t ADD $check" ],
		[ "a domain's default", 'CREATE DOMAIN t AS bool', 'ALTER DOMAIN t SET DEFAULT app.accepts(1)' ],
		[ "a domain's base type", 'CREATE DOMAIN t AS app.number', '' ],
		[ "an array's element", 'CREATE DOMAIN u AS int; CREATE DOMAIN t AS u[]', "ALTER DOMAIN u ADD $check" ],
		[ 'an attribute', 'CREATE TYPE t AS (a int)', 'ALTER TYPE t ADD ATTRIBUTE b app.number' ],
		[ "a row type's column", 'CREATE TABLE t (a int)', 'ALTER TABLE t ADD b app.number' ],
		[ "a range's subtype", "CREATE DOMAIN u AS int $check; CREATE TYPE t AS RANGE (subtype = u)", '' ],
		[ "a multirange's function", 'CREATE TYPE u AS RANGE (subtype = int, subtype_diff = app.distance, multirange_type_name = t)', '' ],
		[ "a range's operator class", qq{
			CREATE OPERATOR CLASS ops FOR TYPE int USING btree AS $operators, FUNCTION 1 app.compare(int, int);
			CREATE TYPE t AS RANGE (subtype = int, subtype_opclass = ops)}, '' ],
		[ "an operator's function", q{
			CREATE OPERATOR <-> (LEFTARG = int, RIGHTARG = int, FUNCTION = app.distance);
			CREATE DOMAIN t AS int CHECK (VALUE <-> 0 < 9)}, '' ],
		# OIDs are unique only within a catalog, and pg_upgrade keeps those of types but not of functions.
		[ "a function with its type's OID", q{
			CREATE DOMAIN t AS int;
			CREATE FUNCTION app.twin(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN true; END';
			DELETE FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = 'app.twin'::regproc;
			UPDATE pg_proc SET oid = 't'::regtype, proowner = 'app'::regrole WHERE proname = 'twin'},
			'ALTER DOMAIN t ADD CHECK (app.twin(VALUE))' ]);

	foreach my $type (@types)
	{
		my ($name, $creation, $change) = @$type;

		sql("CREATE SCHEMA own; SET search_path = own, public; $creation; ALTER TABLE idem_letter ADD extra t");
		if ($change)
		{
			is(state_in_session() . state_in_session(), '0000000000', "$name: the owner's own type is accepted");
			sql("SET search_path = own;" . ($name =~ /element/ ? "ALTER TABLE public.idem_letter DROP extra; $change;
				ALTER TABLE public.idem_letter ADD extra t" : $change));
		}
		is(state_in_session(), '42501', "$name is refused");
		like(finding('detail'), qr/^The column extra of table public.idem_letter uses (function|type) app\./, "$name is named");
		sql(finding('hint'));
		is(state_in_session(), '00000', "$name: the hint removes it");
		sql('DROP SCHEMA own CASCADE');
	}

	sql(qq{CREATE OPERATOR CLASS ops FOR TYPE int USING btree AS $operators, FUNCTION 1 app.compare(int, int);
		   CREATE INDEX extra ON idem_letter (consumer_id ops)});
	like(errors($fail), $refusal, "an index's operator class is followed too");
	sql(finding('hint') . 'DROP OPERATOR FAMILY ops USING btree');

	foreach my $change ("ADD CONSTRAINT extra $check", 'SET DEFAULT app.accepts(1)::text')
	{
		state_in_session() foreach 1, 2;
		sql("ALTER DOMAIN idem_id $change");
		is(state_in_session(), '42501', "the extension's domain is refused after $change");
		like(finding('hint'), qr/\AALTER DOMAIN public.idem_id DROP [^\n]*\z/, 'the hint drops no column');
		sql(finding('hint'));
		is(state_in_session(), '00000', 'and removes the hazard');
	}
	return;
}

sub plant
{
	my ($table) = @_;

	return sql("CREATE TRIGGER report BEFORE UPDATE ON $table EXECUTE FUNCTION app.report()");
}

sub test_whole_calls
{
	my $letters = q{SELECT count(*) FROM idem_letter WHERE message_id = 'kept' AND settled_at IS NULL};

	sql(q{SELECT idem_fail('kept', 'leaving', 'down', 'x')});
	foreach my $table (qw(idem_outbox idem_record))
	{
		plant($table);
		like(errors(q{CALL idem_unregister('leaving', unfinished => true)}), $refusal, "with a hazard on $table, idem_unregister() is refused");
		is(sql("$letters; SELECT idem_claim('$table', 'leaving')"), "1\nclaimed", 'and the consumer goes on, with its message');
		sql(finding('hint'));
	}

	# The hazard appears while the call waits for an open claim.
	my $caller = $node->background_psql('postgres', on_error_stop => 0);
	$session->query_safe('BEGIN; SELECT pg_current_xact_id()');
	$caller->query_until(qr/started/, "\\echo started\nCALL idem_unregister('leaving', unfinished => true);\n");
	IdemTest::poll($node, q{SELECT NOT isfinite(created_at) FROM idem_consumer WHERE name = 'leaving'});
	plant('idem_outbox');
	$session->query_safe('COMMIT');
	like(scalar $caller->query('\echo :LAST_ERROR_MESSAGE'), $refusal, 'so it is if the hazard appears during the call');
	$caller->quit;
	is(sql("$letters; SELECT idem_claim('later', 'leaving')"), "1\nclaimed", 'and the consumer goes on again');
	sql(finding('hint'));

	foreach my $table (qw(idem_outbox idem_resolution))
	{
		plant($table);
		like(errors(q{CALL idem_erase('leaving', ARRAY['kept'])}), qr/ERROR: .*$refusal/, "with a hazard on $table, idem_erase() is refused");
		is(sql($letters), 1, 'and erases nothing');
		sql(finding('hint'));
	}
	is(sql("CALL idem_unregister('leaving', unfinished => true); $letters"), 0, 'after the hint, the removal dismisses the message');

	sql(q{SELECT idem_register('sender');} . q{SELECT idem_enqueue_text('sender', 'events', 'x', ordering_key => 'k');} x 2);
	my $lease = q{SELECT id FROM idem_unsent_lease('sender')};
	my $sent = q{SELECT idem_sent(ARRAY['} . sql($lease) . q{']::uuid[])};
	plant('idem_letter');
	like(errors($sent), $refusal, 'idem_sent() is refused if it cannot release the next message of the key');
	sql(finding('hint'));
	is(sql("$sent; SELECT count(*) FROM ($lease) next"), "1\n1", 'and does both after the hint');

	# A dump of an early version brings such a letter, whose record must not expire.
	plant('idem_outbox');
	is(errors('SELECT idem_maintain()'), '', 'maintenance goes on beside a hazard on the outbox');
	sql(q{INSERT INTO idem_quarantine SELECT consumer_id, 'older', '', '', 1, now(), now(), '{}' FROM idem_consumer WHERE name = 'c'});
	like(errors('SELECT idem_maintain()'), $refusal, 'unless it has to protect an older letter first');
	sql(finding('hint'));
	is(errors('SELECT idem_maintain()'), '', 'which the hint allows');
	return;
}

# A session remembers an answer for each role and table, and has room for only so many.
sub test_many_owners
{
	my @owners = map { "owner_$_" } 1 .. 200;
	my $check = 'SELECT idem_inbox_private._idem_require_own_code();';

	sql(join '', map { "CREATE ROLE $_ SUPERUSER;" } @owners);
	is(errors(join('', map { "SET ROLE $_; $check" } @owners) . "RESET ROLE; $fail"), '', 'one session checks the code of many owners');
	return;
}

test_broad_grant();
test_types();
test_whole_calls();
test_many_owners();

$session->quit;
$node->stop;
done_testing();
