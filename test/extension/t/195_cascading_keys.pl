# Packing deletes the rows of idem_record, but that never reaches a table that references them.
#
# Subject: maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', conf => ["idem_inbox.naptime = '1s'"]);
my $orders = 'SELECT count(*), count(message_id) FROM orders';

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

# Enough records for the worker to pack, ten of which have an order.
sub fill
{
	my ($action) = @_;

	sql(qq{
		SELECT idem_register('c');
		BEGIN;
		SELECT idem_reset();
		SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 5000)), 'c');
		SELECT idem_complete();
		CREATE TABLE orders AS SELECT consumer_id, message_id FROM idem_record LIMIT 10;
		ALTER TABLE orders ADD CONSTRAINT made_by FOREIGN KEY (consumer_id, message_id) REFERENCES idem_record ON DELETE $action;
		COMMIT});
	return;
}

foreach my $action ('CASCADE', 'SET NULL', 'SET DEFAULT')
{
	fill($action);
	like(($node->psql('postgres', "\\set VERBOSITY verbose\nSELECT idem_pack()"))[2],
		qr/ERROR: +23503: cannot pack records, because foreign key "made_by" .* table "orders"/, "$action: packing is refused");
	is(sql($orders), '10|10', 'and the orders stay as they are');
	sql('DROP TABLE orders');
}

my $finding = q{FROM idem_health() WHERE "check" = 'maintenance' AND status = 'warning' AND detail ~ 'foreign key "made_by"'};

fill('CASCADE');
sql(q{SELECT idem_age('1 hour')});
ok($node->poll_query_until('postgres', "SELECT EXISTS (SELECT $finding)"), 'the worker fails too, and idem_health() says so');
sql(sql("SELECT hint $finding"));
ok($node->poll_query_until('postgres', 'SELECT sum(records) = 5000 FROM idem_segments'), 'after the hint, the records are packed');
is(sql($orders), '10|10', 'and no order is lost');

$node->stop;
done_testing();
