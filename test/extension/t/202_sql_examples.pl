# The trigger and the staging load in examples/sql/, on both editions.
#
# Subject: examples
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemManual qw(end_session);
use IdemPortable;
use IdemStarter qw(session_as ask answers_as create_edition);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $csv = PostgreSQL::Test::Utils::tempdir . '/readings.csv';
my $edition;

$node->safe_psql('postgres', 'CREATE ROLE sink LOGIN; CREATE ROLE loader LOGIN');
append_to_file($csv, "b,1,10\nc,1,10\nc,1,10\n");

sub source
{
	my ($name) = @_;

	return slurp_file(IdemPortable::path("examples/sql/$name.sql"));
}

sub as_installer
{
	my (@statements) = @_;

	return join "\n", ($edition eq 'portable' ? 'SET ROLE master;' : ()), @statements, 'RESET ROLE;';
}

# Runs the example with its header's setup, and returns a session of that role.
sub install
{
	my ($name, $role) = @_;
	my $file = source($name);
	my ($grant) = $file =~ /^-- +(GRANT .*)$/m;

	$node->safe_psql($edition, join "\n", as_installer($file =~ /^-- +(SELECT .*)$/mg), $file,
		$grant // "GRANT ALL ON ALL TABLES IN SCHEMA public TO $role");
	return session_as($node, $edition, $role);
}

sub test_no_operator
{
	my ($name, $session) = @_;

	is(ask($session, 'TABLE inbox.idem_dead_letters', 'SELECT inbox.idem_set_min_retention(NULL)'),
		'42501 42501', "$edition: the header of $name makes nobody an operator");
	return;
}

# The first argument of INSERT is an expression for the id of each of three lines.
sub test_split_message
{
	my ($name, $session, $table, $insert, @load) = @_;
	my $stored = sub { $node->safe_psql($edition, "SELECT count(*) FROM $table WHERE message_id ^@ 'split'") };

	is(ask($session, 'BEGIN', $insert->(q{'split'}), @load, 'COMMIT') . ' ' . $stored->(),
		'55000 0', "$edition: $name refuses other rows under one id");
	ask($session, ($insert->(q{'split/' || line}), @load) x 2);
	is($stored->(), 3, "$edition: whereas each row with an id of its own is stored once");
	return;
}

# The statements load one row, whose id is known.
sub test_refill
{
	my ($name, $table, $session, @statements) = @_;
	my ($forget) = source($name) =~ /^-- +(CALL .*)$/m;
	my @counts;

	foreach my $step ("TRUNCATE $table", as_installer($forget))
	{
		$node->safe_psql($edition, $step);
		ask($session, @statements, @statements);
		push @counts, $node->safe_psql($edition, "SELECT count(*) FROM $table");
	}
	is("@counts", '0 1', "$edition: $name refills an emptied table only after its header's call");
	return;
}

sub report
{
	my (@ids) = @_;

	return 'INSERT INTO incoming_reading VALUES ' . join ', ', map { "('$_', 1, 10)" } @ids;
}

sub test_view_trigger
{
	my $sink = install('view_trigger', 'sink');
	my $count = "\\echo :ROW_COUNT\n";
	my $stored = sub { $node->safe_psql($edition, join ';', @_, "SELECT string_agg(message_id, ' ' ORDER BY message_id) FROM reading") };

	is(ask($sink, report(qw(a b a)), $count, "\\set QUIET off\n\\copy incoming_reading FROM '$csv' (FORMAT csv)\n\\set QUIET on\n"),
		'2 COPY 3', "$edition: only COPY counts the rows that the view skips");
	is($stored->(), 'a b c', "$edition: each is stored once");
	is($node->safe_psql($edition, 'SELECT count(received_at) FROM reading'), 3, "$edition: with the table's default");

	is( $stored->(q{
			CREATE TABLE reading_old PARTITION OF reading FOR VALUES FROM (MINVALUE) TO ('1970-01-01');
			UPDATE reading SET received_at = '1960-01-01' WHERE message_id = 'a';
			CREATE TEMP TABLE moving AS TABLE reading_default;
			TRUNCATE reading_default;
			CREATE TABLE reading_new PARTITION OF reading FOR VALUES FROM ('1970-01-01') TO (MAXVALUE);
			INSERT INTO reading TABLE moving}),
		'a b c', "$edition: rows survive a move to another partition, and a reload into the table");
	is(ask($sink, report('a'), $count), 0, "$edition: a copy for another partition is skipped");

	is(ask($sink, report('d') . ", ('e', 1, NULL)", "SELECT outcome FROM inbox.idem_begin('f', 'readings', lease => '1 hour')", report(qw(d f))),
		'23502 claimed 55000', "$edition: a bad row or another outcome fails the statement");
	$node->safe_psql($edition, 'GRANT ALL ON incoming_reading TO sink');
	is(ask($sink, report('d') . ' ON CONFLICT (message_id) DO UPDATE SET value = 1'), '42P10', "$edition: so does an upsert");
	$node->safe_psql($edition, 'REVOKE INSERT ON reading FROM sink');
	is(ask($sink, report('d')), '42501', "$edition: and a missing grant on the table");
	$node->safe_psql($edition, q{
		GRANT INSERT ON reading TO sink;
		CREATE TABLE audited ();
		GRANT SELECT ON audited TO sink;
		CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM FROM audited; RETURN NEW; END';
		CREATE TRIGGER audit BEFORE INSERT ON reading FOR EACH ROW EXECUTE FUNCTION audit()});
	is(ask($sink, report(qw(d e))) . $stored->(), 'a b c d e',
		"$edition: those rows can be sent again, and the table's trigger keeps its search path");
	is(ask($sink, 'BEGIN', "SELECT inbox.idem_claim('half-done', 'readings')", report('h'), 'COMMIT'),
		'claimed 2D000', "$edition: the trigger completes only its own claim");
	test_no_operator('view_trigger', $sink);
	test_split_message('view_trigger', $sink, 'reading',
		sub { "INSERT INTO incoming_reading SELECT $_[0], line, 5 FROM generate_series(1, 3) line" });
	test_refill('view_trigger', 'reading', $sink, report('a'));

	is($stored->('SET session_replication_role = replica', report('g')), 'a', "$edition: a replica's session stores nothing");
	my ($view) = source('view_trigger') =~ /^(CREATE VIEW .*)$/m;
	$node->safe_psql($edition, "DROP VIEW incoming_reading; $view GRANT INSERT ON incoming_reading TO sink");
	is(ask($sink, report('a')) . ' ' . $stored->(), '55000 a', "$edition: without its trigger, the view refuses rows");
	end_session($sink);
	return;
}

# Stages the messages with these numbers.  Every tenth is for a product that does not exist yet.
sub stage
{
	my ($first, $last) = @_;

	return "INSERT INTO staged_sale (message_id, title, copies)
			SELECT i, CASE i % 10 WHEN 0 THEN 'Emma' ELSE 'Dune' END, 2 FROM generate_series($first, $last) i";
}

sub test_staging_load
{
	my $loader = install('staging_load', 'loader');
	my $load = 'SELECT load_sales(60)';
	my $sold = 'SELECT count(*), count(DISTINCT message_id) FROM sale';

	ask($loader, "INSERT INTO product VALUES ('Dune', 5)", stage(1, 1), stage(1, 100));
	is( ask($loader, 'BEGIN', q{
			WITH claimed AS MATERIALIZED (SELECT * FROM staged_sale WHERE inbox.idem_claim(message_id, 'sales') = 'claimed')
			SELECT count(*) FROM claimed JOIN product USING (title)},
			'SELECT inbox.idem_finish()', 'ROLLBACK'),
		'90 100', "$edition: a claim before a join loses messages");
	is( ask($loader, 'BEGIN', q{
			SELECT count(*) FROM inbox.idem_claim_many(ARRAY(SELECT message_id FROM staged_sale), 'sales')
			JOIN staged_sale USING (message_id) WHERE outcome = 'claimed' AND message_id = '1'}, 'ROLLBACK'),
		'2', "$edition: a join by id doubles a repeated one");

	is(ask($loader, ($load) x 3, $sold), '60 31 0 90|90', "$edition: the example loads each message once");
	is(ask($loader, "INSERT INTO product VALUES ('Emma', 7)", $load, $sold, 'SELECT sum(amount) FROM sale'),
		'10 100|100 1040', "$edition: and those that it has left, once their product exists");
	is(ask($loader, stage(91, 110), $load, $sold), '20 110|110', "$edition: copies in a later batch are skipped");

	is( ask($loader, stage(111, 112), "INSERT INTO staged_sale VALUES (DEFAULT, 'begun', 'Dune', 1)",
			"SELECT outcome FROM inbox.idem_begin('begun', 'sales', lease => '1 hour')", $load, $sold),
		'claimed 55000 110|110', "$edition: another outcome fails the batch");
	is(ask($loader, "DELETE FROM staged_sale WHERE message_id = 'begun'", $load, $sold),
		'2 112|112', "$edition: which loads without that message");

	is(ask($loader, stage(113, 182), 'BEGIN', "SELECT inbox.idem_claim('half-done', 'sales')", $load),
		'claimed 60', "$edition: one load is under way");
	is(answers_as($node, $edition, 'loader', "SET lock_timeout = '10s'", $load), '10', "$edition: another takes the other rows");
	is(ask($loader, 'COMMIT', $load, $sold), '2D000 60 182|182', "$edition: a load completes only its own claims");
	test_no_operator('staging_load', $loader);
	test_split_message('staging_load', $loader, 'sale',
		sub { "INSERT INTO staged_sale (message_id, title, copies) SELECT $_[0], 'Dune', line FROM generate_series(1, 3) line" }, $load);
	test_refill('staging_load', 'sale', $loader, stage(1, 1), $load);
	end_session($loader);
	return;
}

foreach my $name (qw(extension portable))
{
	$edition = $name;
	create_edition($node, $edition);
	test_view_trigger();
	test_staging_load();
}

done_testing();
