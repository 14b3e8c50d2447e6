# idem_claim_strict() in pipelines, and how quiet it is.
#
# Subject: claim
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	init => { allows_streaming => 'logical' },
	conf => [ 'log_statement = none' ]);
$node->safe_psql('postgres', q{
	CREATE TABLE work (message_id text);
	SELECT idem_register('orders')});

# Sends a script once, as pgbench does it in a pipeline; returns what it says.
sub send_script
{
	my ($script) = @_;
	my $file = PostgreSQL::Test::Utils::tempdir() . '/script';

	append_to_file($file, $script);
	my ($out, $err) = run_command(
		[
			'pgbench', '-n', '-t', 1, '-M', 'extended', '-f', $file,
			'-d', $node->connstr('postgres')
		]);
	return $err;
}

sub worked
{
	return $node->safe_psql('postgres',
		q{SELECT string_agg(message_id, ' ' ORDER BY message_id) FROM work});
}

# The end comes with Sync, or with a COMMIT in the pipeline.
my $implicit = q{
\startpipeline
SELECT idem_claim_strict('NAME', 'orders');
INSERT INTO work VALUES ('NAME');
SELECT idem_complete();
\endpipeline
};
my $explicit = q{
\startpipeline
BEGIN;
SELECT idem_claim_strict('NAME', 'orders');
INSERT INTO work VALUES ('NAME');
SELECT idem_complete();
COMMIT;
\endpipeline
};
foreach ([ 'implicit', $implicit ], [ 'explicit', $explicit ])
{
	my ($name, $script) = @$_;

	$script =~ s/NAME/$name/g;
	unlike(send_script($script), qr/error/i, "$name transaction: claimed");
	like(send_script($script), qr/aborted.*|already/,
		"$name transaction: the second time it stops");
}
is(worked(), 'explicit implicit', 'and no work is done twice');

# A consumer that declares its end.
send_script($implicit =~ s/NAME/undeclared/gr =~ s/SELECT idem_complete.*\n//r);
send_script($implicit =~ s/NAME/declared/gr =~ s/idem_complete/idem_finish/r);
is(worked(), 'declared explicit implicit', 'the claim may be declared finished in the pipeline');
is( $node->safe_psql('postgres', q{
		CREATE TEMP TABLE stock AS SELECT 0 AS reserved;
		UPDATE stock SET reserved = reserved + 1
		WHERE (SELECT idem_complete() FROM idem_claim_strict('one statement', 'orders')) RETURNING reserved}),
	1, 'or in the subquery that claims');

# An expected answer is nothing for the log, nor for the transaction ids.
my $next = 'SELECT pg_snapshot_xmax(pg_current_snapshot())';
my $before = $node->safe_psql('postgres', $next);
my $log = -s $node->logfile;
foreach (1 .. 5)
{
	my ($status, $out, $err) = $node->psql('postgres',
		q{SELECT idem_claim_strict('declared', 'orders')});
	like($err, qr/ERROR: .*has been processed already/, 'the client is told') if $_ == 1;
}
is($node->safe_psql('postgres', $next), $before, 'no transaction ids');
unlike(slurp_file($node->logfile, $log), qr/processed already|declared/, 'no line in the log');

# Somebody else's error may have the same SQLSTATE.
$node->psql('postgres', q{DO $$BEGIN RAISE 'another one' USING ERRCODE = 'ID001'; END$$});
like(slurp_file($node->logfile, $log), qr/another one/, 'but of an error of the same code elsewhere');

# Where no client is told, the log is all there is: a subscription's worker.
$node->safe_psql('postgres', q{
	CREATE DATABASE copy;
	CREATE PUBLICATION work FOR TABLE work});
$node->safe_psql('postgres', q{SELECT pg_create_logical_replication_slot('work', 'pgoutput')});
$node->safe_psql('copy', q{
	CREATE EXTENSION idem_inbox;
	CREATE TABLE work (message_id text);
	SELECT idem_import('copied', 'orders');
	CREATE FUNCTION claim() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN PERFORM public.idem_claim_strict(new.message_id, 'orders'); RETURN new; END$$;
	CREATE TRIGGER claim BEFORE INSERT ON work FOR EACH ROW EXECUTE FUNCTION claim();
	ALTER TABLE work ENABLE ALWAYS TRIGGER claim});
$node->safe_psql('copy', sprintf(
	q{CREATE SUBSCRIPTION work CONNECTION '%s' PUBLICATION work
	  WITH (create_slot = false, copy_data = false)}, $node->connstr . ' dbname=postgres'));
$node->safe_psql('postgres', q{INSERT INTO work VALUES ('copied')});
ok($node->wait_for_log(qr/processed already/, $log), 'and of what no client is told');
$node->safe_psql('copy', 'DROP SUBSCRIPTION work');

$node->append_conf('postgresql.conf', 'idem_inbox.log_strict = on');
$node->reload;
$log = -s $node->logfile;
$node->psql('postgres', q{SELECT idem_claim_strict('declared', 'orders')});
like(slurp_file($node->logfile, $log), qr/processed already/, 'unless it is asked for');

$node->stop;
done_testing();
