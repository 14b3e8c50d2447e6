# The extension is updated from the last release amid claims, sends, relays, retries and maintenance.
# No call fails, each message takes effect once, and each outgoing one is published once.
#
# Subject: update
# Depth: full
# Tags: load

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, preload => 1,
	conf => [ 'log_statement = none', 'client_min_messages = error' ]);

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

my ($release) = slurp_file("$FindBin::RealBin/../../../Makefile") =~ /^last_release = (\S+)/m;
sql("CREATE EXTENSION idem_inbox VERSION '$release'");
sql(<<'SQL');
SELECT idem_register('c');
SELECT idem_set_schedule('c', first => '1 s', longest => '1 s');
CREATE SEQUENCE claims;
CREATE SEQUENCE deliveries;
CREATE TABLE acknowledged (message text);
CREATE TABLE effect (message text, loop text);
CREATE TABLE sent (id uuid);
CREATE TABLE published (id uuid);
CREATE TABLE running (loop text);

CREATE PROCEDURE work(message text, loop text) BEGIN ATOMIC
	INSERT INTO effect VALUES (message, loop);
	INSERT INTO sent SELECT idem_send('events', 'x');
	SELECT pg_sleep(0.02);
END;
SQL

# Each message arrives twice, and one delivery in four fails.
my %loops = (
	claim => q{
		n := nextval('claims') / 2;
		IF idem_claim('plain ' || n, 'c') = 'claimed' THEN
			CALL work('plain ' || n, 'claim');
			ASSERT idem_complete();
		END IF;
		INSERT INTO acknowledged VALUES ('plain ' || n)},
	deliver => q{
		n := nextval('deliveries') / 2;
		IF idem_deliver(n, 'c', 'x') = 'claimed' THEN
			CALL work(n::text, 'deliver');
			IF n % 4 = 0 THEN
				ROLLBACK;
				PERFORM idem_defer(n, 'c', 'x', reason => 'down');
			ELSE
				ASSERT idem_done();
			END IF;
		END IF;
		INSERT INTO acknowledged VALUES (n)},
	retry => q{
		SELECT message_id INTO n FROM idem_take('c');
		COMMIT;
		CONTINUE WHEN n IS NULL;
		IF idem_deliver(n, 'c', 'x', origin => 'stored') = 'claimed' THEN
			CALL work(n::text, 'retry');
			ASSERT idem_done();
		END IF},
	send => q{
		n := n + 1;
		INSERT INTO sent SELECT idem_enqueue_text('c', 'events', 'x', ordering_key => (n % 5)::text)},
	relay => q{
		ids := ARRAY(SELECT id FROM idem_unsent_lease('c', older_than => '0', lease => '1 hour'));
		INSERT INTO published SELECT unnest(ids);
		COMMIT;
		PERFORM idem_sent(ids)},
	maintain => 'PERFORM idem_pack(); COMMIT; PERFORM idem_maintain()');

my %sessions;
foreach my $name (sort keys %loops)
{
	sql("INSERT INTO running VALUES ('$name')");
	$sessions{$name} = [ map { $node->background_psql('postgres', on_error_stop => 0) } 1, 2 ];
	$_->query_until(qr/started/, qq{\\echo started
		DO \$\$ DECLARE n int := 0; ids uuid[]; BEGIN
			WHILE '$name' IN (TABLE running) LOOP PERFORM pg_sleep(0.05); $loops{$name}; COMMIT; END LOOP;
		END \$\$;\n}) foreach @{ $sessions{$name} };
}

# Waits until each kind of handler and the relays have done some more work.
sub await_progress
{
	foreach my $rows ('published', map { "effect WHERE loop = '$_'" } qw(claim deliver retry))
	{
		IdemTest::poll($node, 'SELECT count(*) > 10 + ' . sql("SELECT count(*) FROM $rows") . " FROM $rows");
	}
	return;
}

sub stop_loop
{
	my ($name) = @_;

	sql("DELETE FROM running WHERE loop = '$name'");
	foreach my $session (@{ $sessions{$name} })
	{
		$session->query('');
		is($session->{stderr}, '', "$name: no call has failed");
		$session->quit;
	}
	return;
}

await_progress();
is(($node->psql('postgres', q{SET lock_timeout = '3s'; ALTER EXTENSION idem_inbox UPDATE}, timeout => 180))[2],
	'', 'the update succeeds');
await_progress();

stop_loop($_) foreach qw(claim deliver send);
IdemTest::poll($node, 'SELECT retrying + unsent = 0 FROM idem_backlog');
stop_loop($_) foreach qw(retry relay maintain);

IdemTest::same_lines(sql('SELECT message FROM effect'), sql('SELECT DISTINCT message FROM acknowledged'),
	'each acknowledged message has one effect');
IdemTest::same_lines(sql('TABLE published'), sql('TABLE sent'), 'each outgoing message was published once');
is(sql('SELECT * FROM idem_check()'), '', 'the inbox is consistent');

$node->stop;
done_testing();
