# Many sessions receive, fail, replay, correct and retry identical copies of the same
# messages, in both editions.  Each takes effect once, and no copy becomes a mismatch
# or takes the place of a correction.
#
# Subject: letter
# Depth: all

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'synchronous_commit = off', 'log_statement = none' ]);
$node->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($node, 'portable');

# A coarse clock makes concurrent decisions on a message share their key in the log.
$node->safe_psql('portable', q{
	CREATE FUNCTION coarse_clock() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		NEW.resolved_at := date_trunc('second', NEW.resolved_at);
		RETURN NEW;
	END $$;
	CREATE TRIGGER coarse_clock BEFORE INSERT ON idem_resolution
	FOR EACH ROW EXECUTE FUNCTION coarse_clock()});

my $setup = q{
	SELECT idem_register('c');
	CREATE TABLE effect (message_id int);
	CREATE TABLE acknowledged (message_id int);
	CREATE TABLE decision (changed bool);

	-- Eight calls in a row get the same message.  Every other message has a fingerprint.
	CREATE SEQUENCE calls;
	CREATE VIEW delivery AS
	SELECT id::int, bytea 'body' AS body, CASE WHEN id % 2 = 0 THEN bytea 'print' END AS print
	FROM div(nextval('calls'), 8) id};

my %calls = (
	receive => q{INSERT INTO acknowledged SELECT id FROM delivery
				 WHERE idem_receive(id, 'c', body, NULL, print)},
	fail => q{INSERT INTO acknowledged SELECT id FROM delivery
			  WHERE idem_fail(id, 'c', 'down', body, NULL, print)},
	retry => q{INSERT INTO effect SELECT id FROM delivery WHERE idem_claim_retry(id, 'c') = 'claimed'},
	copy => q{INSERT INTO effect SELECT id FROM delivery WHERE idem_claim(id, 'c', print) = 'claimed'},
	take => q{SELECT FROM idem_retry_take('c', 1, '0')},
	replay => q{INSERT INTO decision
				SELECT idem_settle(id, 'c', 'letter', 'replay') FROM delivery},
	correct => q{SELECT idem_correct(id, 'c', 'fixed') FROM delivery});

# Makes the named calls from six sessions, in the given proportions.
sub race
{
	my ($database, $name, %weights) = @_;
	my %scripts = map { ("${database}_${name}_$_\@$weights{$_}" => $calls{$_}) } keys %weights;

	$node->pgbench(
		'--no-vacuum --client=6 --jobs=2 --transactions=4000 --random-seed=1',
		0, [qr{processed: 24000/24000}], [qr{^(?!.*ERROR)}s], "$database: $name raise no error",
		\%scripts, $database);
	return;
}

foreach my $database (qw(postgres portable))
{
	my $ask = sub { $node->safe_psql($database, shift) };

	$ask->($setup);
	race($database, 'retries', receive => 8, fail => 1, retry => 4, copy => 1, take => 1, replay => 1);
	cmp_ok($ask->('SELECT count(*) FROM effect WHERE message_id IN (TABLE acknowledged)'),
		'>', 100, "$database: stored messages were processed meanwhile");

	$ask->(q{
		INSERT INTO effect SELECT message_id FROM acknowledged
		WHERE idem_claim_retry(message_id, 'c') = 'claimed'});
	is($ask->('TABLE acknowledged EXCEPT TABLE effect'), '', "$database: none is lost");
	is($ask->('SELECT message_id FROM effect GROUP BY 1 HAVING count(*) > 1'),
		'', "$database: none is processed twice");
	is($ask->('SELECT count(*) FROM idem_quarantine'), '0', "$database: no copy is a mismatch");
	is($ask->('SELECT count(*) FROM idem_letter WHERE settled_at IS NULL OR superseded > 0'),
		'0', "$database: no letter is left open or stored twice");
	is($ask->('SELECT count(*) FROM idem_resolution'), $ask->('SELECT count(*) FROM decision'),
		"$database: every decision is logged");

	race($database, 'corrections', receive => 2, correct => 4, copy => 1, replay => 1);
	cmp_ok($ask->('SELECT count(*) FROM idem_letter WHERE corrected'),
		'>', 100, "$database: letters were corrected meanwhile");
	is( $ask->(q{
			SELECT count(*) FROM idem_letter WHERE corrected
			AND (settled_at IS NOT NULL OR idem_claim(message_id, 'c') = 'claimed')}),
		'0', "$database: no copy is processed instead of a correction");
	IdemTest::letters_are_legal($node, $database);
}

$node->stop;
done_testing();
