# Every call for one consumer leaves an older and a newer consumer with the same ids untouched.
#
# Subject: consumer interface
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemConsumerCalls;
use Test::More;

my $node = IdemConsumerCalls::new_node();

# The views show what is packed or in shared memory, and idem_seen() also reads the filters.
my $watch = <<'SQL';
SELECT 'CREATE VIEW stored AS ' || string_agg(
		format('SELECT %L || t::text AS line FROM %1$I t WHERE %I::text = ANY (%L)', relname, attname, names_and_numbers),
		' UNION ALL ')
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid,
	 (SELECT array_agg(name) || array_agg(consumer_id::text) FROM idem_consumer WHERE name <> 'mine') o(names_and_numbers)
WHERE attname IN ('consumer', 'consumer_id')
  AND (relkind = 'r' OR relname IN ('idem_inbox', 'idem_stats', 'idem_failing')) \gexec

CREATE VIEW present AS
	TABLE stored UNION ALL
	SELECT concat_ws(' ', c, id, idem_seen(id, c))
	FROM unnest('{older,newer}'::text[]) c, unnest(ARRAY['done', '1', md5('1')::uuid::text]) id;
CREATE TABLE original AS TABLE present;
CREATE FUNCTION changes() RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
	SET CONSTRAINTS ALL IMMEDIATE;
	RETURN QUERY SELECT coalesce('lost: ' || o.line, 'gained: ' || p.line)
	FROM original o FULL JOIN present p ON o.line = p.line WHERE o.line IS NULL OR p.line IS NULL;
END $$;
SQL

foreach my $database (@IdemConsumerCalls::databases)
{
	$node->safe_psql($database, $watch);
	my @calls = IdemConsumerCalls::calls($node, $database);
	my @answers = IdemConsumerCalls::answers($node, $database,
		map { [ $_, 'SET ROLE app', 'RESET ROLE; SELECT changes();' ] } @calls);

	is_deeply([ splice @answers, 0, 2 ], [ $_->{answer}, '' ], "$database: $_->{sql}") foreach @calls;
	like($node->safe_psql($database, "SELECT idem_forget('done', 'older'); SELECT changes()"),
		qr/^lost: older done t$/m, "$database: a change would be noticed");
}

$node->stop;
done_testing();
