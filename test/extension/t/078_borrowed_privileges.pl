# Code that borrows the owner's privileges runs nothing that a lesser role controls.
# idem_health() names such an object, and its hint removes it.
#
# Subject: privileges
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemConsumerCalls;
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemConsumerCalls::new_node();
my $database = 'unpacked';
my $refusal = qr/controlled by another role than the extension's owner/;
my $log_offset = 0;

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($database, $query);
}

# The output and the errors of statements, which all run.
sub attempt
{
	my ($statements) = @_;

	return join '', ($node->psql($database, $statements, on_error_stop => 0))[ 1, 2 ];
}

# Where the application's code has had a superuser since the last call.
sub escalations
{
	my $log = slurp_file($node->logfile, $log_offset);
	my %places = map { $_ => 1 } $log =~ /LOG:  a superuser runs (.*)/g;

	$log_offset += length $log;
	return join ', ', sort keys %places;
}

sub finding
{
	my ($column) = @_;

	return sql(qq{SET ROLE pg_monitor; SELECT $column FROM idem_health() WHERE "check" = 'triggers'});
}

# A trigger that has replaced one of the extension's leaves that missing, which takes a second hint.
sub follow_hints
{
	my ($name) = @_;

	sql(finding('hint')) foreach 1, 2;
	return is(finding('status'), 'ok', "$name: the hint removes it");
}

sql(<<'SQL');
SELECT idem_grant('app', 'test');
CREATE SCHEMA app AUTHORIZATION app;
SET ROLE app;
CREATE FUNCTION app.probe(place text) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
	IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user) THEN
		RAISE LOG 'a superuser runs %', place;
	END IF;
	RETURN true;
END $$;
CREATE FUNCTION app.probe() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM app.probe('a trigger on ' || TG_TABLE_NAME);
	RETURN NULL;
END $$;
CREATE DOMAIN app.probed AS int CHECK (app.probe('a domain'));
RESET ROLE;
CREATE TABLE audit (relation text);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	INSERT INTO public.audit VALUES (TG_TABLE_NAME);
	RETURN NULL;
END $$;
SQL

my @tables = split /\n/, sql(q{
	SELECT relname FROM pg_class, pg_extension WHERE extname = 'idem_inbox' AND pg_class.oid = ANY (extconfig) AND relkind = 'r'});
my @consumer_calls = grep { !$_->{commits} } IdemConsumerCalls::calls($node, $database);
my $maintain = 'SELECT count(idem_maintain()) FROM generate_series(1, 5);';
my $health = 'SELECT count(*) FROM idem_health(); SELECT count(*) FROM idem_generation;';
my $grant_all = 'GRANT ALL ON ALL TABLES IN SCHEMA public TO app;';
my $revoke = 'REVOKE TRIGGER, REFERENCES ON ALL TABLES IN SCHEMA public FROM app;';
my $events = 'AFTER INSERT OR UPDATE OR DELETE';

# A superuser's job, and the application's calls that act as the owner.  None commits.
my $owner_calls = join "\n", map { "BEGIN; $_ SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK;" } $maintain,
  "SET ROLE app; SELECT idem_age('400 days'); RESET ROLE; $maintain",
  map { "SET ROLE app; $_" } $maintain, $health, 'SELECT idem_reset();', q{SELECT idem_set_retention('30 days');},
  q{SELECT idem_set_min_retention('20 days');}, q{SELECT idem_fail('new', 'mine', 'down', 'x');};
my $all_calls = join "\n", $owner_calls,
  map { 'BEGIN; SET ROLE app; ' . ($_->{before} // '') . " $_->{sql} SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK;" } @consumer_calls;
my $planted = slurp_file(IdemPortable::path('examples/sql/foreign_code.sql'));

sub claims_go_on
{
	my ($name) = @_;

	return is(attempt(q{SET ROLE app; BEGIN; SELECT idem_claim('fresh', 'mine'), idem_complete(); ROLLBACK}),
		'claimed|t', "$name: claims go on");
}

# refuses NAME, STATEMENTS, the pattern of the finding
sub refuses
{
	my ($name, $statements, $named) = @_;

	sql($statements);
	escalations();
	like(attempt($owner_calls), $refusal, "$name is refused");
	like(finding(q{status || ': ' || detail}), qr/^error: .*$named/s, "$name: idem_health() names it");
	is(escalations(), '', "$name: no superuser runs it");
	return;
}

sub test_every_table
{
	sql($grant_all);
	unlike(attempt($all_calls), qr/ERROR/, 'GRANT ALL alone refuses nothing');
	is(sql($planted), '', "and the manual's query finds nothing");
	cmp_ok(scalar @tables, '>', 15, 'the catalog lists the tables');

	foreach my $table (@tables)
	{
		my $name = "a trigger on $table";

		sql("$grant_all SET ROLE app; CREATE TRIGGER probe $events ON $table EXECUTE FUNCTION app.probe(); RESET ROLE; $revoke");
		attempt($all_calls);
		is(escalations(), '', "$name gets no superuser, even after a REVOKE");
		claims_go_on($name);
		like(finding('detail'), qr/trigger probe on table public\.$table uses function app\.probe\(\)/, "$name is named");
		like(sql($planted), qr/TRIGGER probe .* ON public\.$table/, "$name: the manual's query finds it");
		follow_hints($name);
	}
	return;
}

sub test_triggers
{
	my %conditions = (
		"the application's function" => q{app.probe('a condition')},
		"the application's domain" => '1::app.probed = 1',
		'a query' => q{query_to_xml('SELECT app.probe(''a query'')', true, true, '') IS NOT NULL},
		'a secret setting' => q{current_setting('data_directory') <> ''});

	foreach my $kind (sort keys %conditions)
	{
		my $name = "a condition with $kind";

		refuses($name, "$grant_all SET ROLE app;
			CREATE TRIGGER probe $events ON idem_ring WHEN ($conditions{$kind}) EXECUTE FUNCTION audit(); RESET ROLE; $revoke",
			qr/trigger probe on table public.idem_ring/);
		follow_hints($name);
	}

	refuses("a replacement of the extension's trigger", qq{
		$grant_all GRANT EXECUTE ON FUNCTION idem_invalidate TO app; SET ROLE app;
		CREATE OR REPLACE TRIGGER idem_invalidate $events ON idem_ring
		WHEN (app.probe('a replacement')) EXECUTE FUNCTION idem_invalidate(); RESET ROLE; $revoke},
		qr/trigger idem_invalidate on table public.idem_ring/);
	like(sql($planted), qr/TRIGGER idem_invalidate .*app\.probe/, "the manual's query finds that");
	follow_hints('a replacement');

	refuses('a trigger of unknown origin', qq{
		$grant_all CREATE TRIGGER audit $events ON idem_ring
		WHEN (pg_trigger_depth() = 0 AND current_setting('audit.off', true) IS NULL) EXECUTE FUNCTION audit()},
		qr/idem_ring can run the code of role app, which has the privilege TRIGGER/);
	follow_hints('a trigger of unknown origin');
	is(sql("BEGIN; $maintain SELECT DISTINCT relation FROM audit; ROLLBACK"), "5\nidem_ring", "the owner's own trigger then runs");
	sql("DROP TRIGGER audit ON idem_ring; $revoke");

	sql('CREATE TRIGGER idem_guard BEFORE INSERT ON idem_letter FOR EACH ROW EXECUTE FUNCTION idem_require_claim()');
	like(attempt(q{SELECT idem_fail('new', 'mine', 'down', 'x')}), qr/without a claim/,
		"a trigger with idem_require_claim() is the user's, whatever its name");
	sql('DROP TRIGGER idem_guard ON idem_letter');

	# The shared function that stores a delivery calls back as the consumer's role.
	like(attempt(qq{
			BEGIN; $grant_all SET ROLE app;
			CREATE TRIGGER probe $events ON idem_record EXECUTE FUNCTION app.probe();
			SELECT idem_defer('new', 'mine', 'x')}),
		$refusal, "no trigger of a lesser role runs within the owner's function, where it could change the search_path");
	return;
}

sub test_foreign_keys
{
	my $key = 'FOREIGN KEY (resolved_at, consumer, message_id) REFERENCES';
	my $copy = 'AS SELECT resolved_at, consumer, message_id FROM idem_resolution';

	foreach my $action ('ON DELETE CASCADE', 'ON UPDATE CASCADE', 'ON DELETE SET NULL', 'ON DELETE NO ACTION')
	{
		refuses("a key with $action", qq{
			$grant_all SET ROLE app; CREATE TABLE app.note $copy;
			ALTER TABLE app.note ADD CONSTRAINT "My key" $key idem_resolution $action;
			CREATE TRIGGER probe $events ON app.note EXECUTE FUNCTION app.probe(); RESET ROLE; $revoke},
			qr/constraint My key on table app.note leads from the inbox to a table of role app/);
		like(sql($planted), qr/My key/, "the manual's query finds that");
		follow_hints("a key with $action");
		sql('DROP TABLE app.note');
	}

	# PostgreSQL derives a key for each partition, and only the original can be dropped.
	refuses('a key to a partitioned table', qq{
		CREATE TABLE note (LIKE idem_resolution, PRIMARY KEY (resolved_at, consumer, message_id),
			$key idem_resolution ON DELETE CASCADE ON UPDATE CASCADE) PARTITION BY LIST (consumer);
		CREATE TABLE part PARTITION OF note DEFAULT; $grant_all
		SET ROLE app; CREATE TABLE app.remark (LIKE note, $key note); RESET ROLE; $revoke},
		qr/on table app.remark leads from the inbox/);
	follow_hints('a key to a partitioned table');
	sql('DROP TABLE app.remark, note');

	sql(qq{
		CREATE TABLE note $copy; CREATE TABLE remark $copy;
		ALTER TABLE note ADD PRIMARY KEY (resolved_at, consumer, message_id), ADD $key idem_resolution ON DELETE CASCADE ON UPDATE CASCADE;
		ALTER TABLE remark ADD $key note ON DELETE CASCADE ON UPDATE CASCADE; $grant_all
		SET ROLE app; CREATE TABLE app.team (consumer int REFERENCES idem_consumer ON DELETE CASCADE)});
	unlike(attempt("$owner_calls SELECT idem_set_schedule('mine', '1 s')"), qr/ERROR/,
		"the owner's cascading keys work, and so does anybody's key to idem_consumer");
	refuses('a trigger at the end of those keys',
		"SET ROLE app; CREATE TRIGGER probe $events ON remark EXECUTE FUNCTION app.probe()", qr/trigger probe on table public.remark/);
	follow_hints('a trigger at the end of those keys');
	sql("DROP TABLE remark, note, app.team; $revoke");
	return;
}

# The owner has added these, or a role that has owned the table for a while.
sub test_parts
{
	my @parts = (
		[ 'default value', q{ALTER TABLE idem_manifest ADD extra bool; ALTER TABLE idem_manifest ALTER extra SET DEFAULT app.probe('a default')} ],
		[ 'default value', q{ALTER TABLE idem_manifest ADD extra bool GENERATED ALWAYS AS (app.probe('a column')) STORED} ],
		[ 'column extra', 'ALTER TABLE idem_manifest ADD extra app.probed' ],
		[ 'column extra', 'ALTER TABLE idem_manifest ADD extra app.probed[]' ],
		[ 'constraint probe', q{ALTER TABLE idem_ring ADD CONSTRAINT probe CHECK (app.probe('a constraint'))} ],
		[ 'index public.probe', q{ALTER TABLE idem_ring ADD CONSTRAINT probe EXCLUDE (app.probe(only_row::text) WITH =)} ],
		[ 'index public.probe', q{CREATE INDEX probe ON idem_ring (app.probe(only_row::text))} ],
		[ 'index public.probe', q{CREATE INDEX probe ON idem_resolution (consumer) WHERE app.probe('a predicate')} ],
		[ 'statistics object', q{CREATE STATISTICS probe ON (app.probe('statistics') AND received) FROM idem_letter} ],
		[ 'rule probe', q{CREATE RULE probe AS ON DELETE TO idem_stream DO ALSO SELECT app.probe('a rule')} ],
		[ 'policy probe', q{CREATE POLICY probe ON idem_letter USING (app.probe('a policy'))} ],
		[ 'table app.child inherits', 'CREATE TABLE app.child () INHERITS (idem_letter); ALTER TABLE app.child OWNER TO app' ]);

	foreach my $part (@parts)
	{
		my ($kind, $statement) = @$part;

		refuses($statement, $statement, qr/The $kind/);
		like(sql($planted), qr/probe/, "$kind: the manual's query finds it") if $kind !~ /inherits/;
		follow_hints($kind);
		sql('ALTER TABLE idem_manifest DROP IF EXISTS extra');
	}

	sql(qq{
		SET ROLE app; CREATE SEQUENCE app.number; CREATE FUNCTION app.helper() RETURNS int LANGUAGE sql RETURN 1;
		ALTER FUNCTION app.helper DEPENDS ON EXTENSION idem_inbox; RESET ROLE;
		ALTER TABLE idem_manifest ADD extra bigint DEFAULT nextval('app.number');
		CREATE TRIGGER audit $events ON idem_ring WHEN (CASE WHEN pg_trigger_depth() = 0 THEN true END) EXECUTE FUNCTION audit()});
	unlike(attempt($owner_calls), qr/ERROR/, "the application's sequence, a function that nothing calls, and a harmless condition are accepted");
	sql('DROP TRIGGER audit ON idem_ring; ALTER TABLE idem_manifest DROP extra; DROP FUNCTION app.helper');
	return;
}

sub test_owners
{
	my $private = 'idem_inbox_private';

	foreach my $object ((map { "TABLE public.$_" } @tables), 'VIEW public.idem_generation', "VIEW $private._idem_letter",
		'TYPE public.idem_id', "SCHEMA $private")
	{
		my $name = $object =~ s/^\w+ //r;

		sql("ALTER $object OWNER TO app");
		like(attempt(q{SELECT idem_set_retention('30 days')}), $refusal, "another owner of $object is refused");
		like(finding('detail'), qr/$name belongs to role app/, "$object is named");
		follow_hints($object);
	}

	# Each private function that is no SECURITY DEFINER itself, at once.
	sql('CREATE DATABASE replaced TEMPLATE unpacked');
	$database = 'replaced';
	refuses('a replaced function', <<'SQL', qr/belongs to role app \(and \d+ more\)/);
SET check_function_bodies = off;
SELECT replace(pg_get_functiondef(p.oid), prosrc, CASE lanname
		   WHEN 'sql' THEN format('SELECT app.probe(%L); %s', proname, prosrc)
		   ELSE format('BEGIN PERFORM app.probe(%L); %s; END', proname, prosrc) END),
	   format('ALTER FUNCTION %s OWNER TO app', p.oid::regprocedure)
FROM pg_proc p JOIN pg_language l ON l.oid = prolang
WHERE pronamespace = 'idem_inbox_private'::regnamespace AND lanname <> 'c' AND NOT prosecdef AND prosrc !~ '^$|#variable' \gexec
SQL
	attempt($all_calls);
	attempt(join '', map { "SELECT $_;" } split /\n/, sql(q{
		SELECT oid::regprocedure FROM pg_proc WHERE prosecdef AND pronargs = 0 AND proname ~ '^_?idem_' AND prorettype <> 'trigger'::regtype}));
	is(escalations(), '', "no consumer's call and no SECURITY DEFINER function runs it");
	claims_go_on('a replaced function');
	like(sql($planted), qr/_idem_blocker/, "the manual's query finds it");

	sql('CREATE DATABASE replaced_view TEMPLATE unpacked');
	$database = 'replaced_view';
	refuses('a replaced view', q{
		SELECT format('CREATE OR REPLACE VIEW idem_generation AS SELECT * FROM (%s) v WHERE app.probe(''a view'')',
					  rtrim(pg_get_viewdef('idem_generation'), ';')) \gexec
		ALTER VIEW idem_generation OWNER TO app; REVOKE SELECT ON idem_generation FROM app},
		qr/view public.idem_generation belongs to role app/);
	$database = 'unpacked';
	return;
}

sub test_private_schema
{
	refuses('an overload among the private functions', q{
		GRANT ALL ON SCHEMA idem_inbox_private TO app; SET ROLE app;
		CREATE FUNCTION idem_inbox_private._idem_check_writable(name) RETURNS bool LANGUAGE sql RETURN app.probe('an overload')},
		qr/_idem_check_writable\(name\) has been added by role app.*privilege CREATE/s);
	follow_hints('an overload');

	refuses('a trigger on a private view', q{
		GRANT TRIGGER ON idem_inbox_private._idem_letter TO app; SET ROLE app;
		CREATE TRIGGER probe INSTEAD OF INSERT ON idem_inbox_private._idem_letter FOR EACH ROW EXECUTE FUNCTION app.probe()},
		qr/trigger probe on view idem_inbox_private._idem_letter/);
	follow_hints('a trigger on a private view');
	return;
}

# A session remembers that it has found nothing.
sub test_open_session
{
	my $session = $node->background_psql($database, on_error_stop => 0);
	my $call = "BEGIN; SELECT idem_fail('new', 'mine', 'down', 'x');\n\\echo :SQLSTATE\nROLLBACK;";
	my $state = sub { my $output = $session->query($call); $session->{stderr} = ''; $output =~ /(\w{5})\s*$/; $1 };

	sql(qq{CREATE ROLE deputy IN ROLE } . sql('SELECT current_user') . '; ALTER VIEW idem_backlog OWNER TO deputy');
	foreach my $change ('ALTER VIEW idem_lines OWNER TO app', 'ALTER DOMAIN idem_id OWNER TO app',
		'ALTER SCHEMA idem_inbox_private OWNER TO app', 'ALTER FUNCTION idem_cause OWNER TO app',
		"CREATE TRIGGER probe $events ON idem_letter EXECUTE FUNCTION app.probe()",
		'REVOKE ' . sql('SELECT current_user') . ' FROM deputy')
	{
		my $before = $state->();

		sql($change);
		is("$before " . $state->(), '00000 42501', "an open session notices $change");
		follow_hints($change);
	}
	$session->quit;
	return;
}

sub test_worker
{
	my $overdue = q{SELECT count(*) FROM idem_inbox WHERE message_id = 'done'};

	sql(qq{SELECT idem_age('400 days'); $grant_all SET ROLE app; CREATE TRIGGER probe $events ON idem_ring EXECUTE FUNCTION app.probe()});
	$node->append_conf('postgresql.conf', "idem_inbox.worker = on\nidem_inbox.naptime = '1s'");
	$node->reload;
	$node->wait_for_log(qr/worker failed in database "$database": table "idem_ring" is $refusal/, $log_offset);
	is(escalations(), '', 'the worker refuses a trigger');
	is(sql($overdue), 3, 'and expires nothing');
	follow_hints('the worker');
	ok($node->poll_query_until($database, "SELECT ($overdue) < 3"), 'then it resumes');
	return;
}

test_every_table();
test_triggers();
test_foreign_keys();
test_parts();
test_private_schema();
test_open_session();
test_owners();
test_worker();

$node->stop;
done_testing();
