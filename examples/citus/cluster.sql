-- A cluster of Citus: an inbox on every node, and the work divided by title.  Most
-- clusters need only the single inbox of idem_use_citus(); see docs/operations/scaling.md.
--
--     psql -h COORDINATOR -d bookstore -f cluster.sql
--
-- Citus and its nodes are there already, and idem_inbox is installed on each.
CREATE SCHEMA IF NOT EXISTS inbox;
CREATE EXTENSION IF NOT EXISTS idem_inbox SCHEMA inbox;

-- Commands on the nodes do not get this session's search_path.
SELECT extnamespace::regnamespace AS inbox FROM pg_extension WHERE extname = 'idem_inbox' \gset

-- A consumer is known only to the node where it is registered.
SELECT nodeid, success, result
FROM run_command_on_all_nodes(
	format($$SELECT %s.idem_register('inventory.reserve-stock')$$, :'inbox'));

-- Grants are per node too; pass -v role=NAME to hand the consumer to that role.
-- A worker refuses them unless Citus is told not to propagate them.  They are in
-- a DO block because Citus reports only on a command's first statement.
\if :{?role}
SELECT nodeid, success, result
FROM run_command_on_all_nodes(format('DO %L', format($$
BEGIN
	SET LOCAL citus.enable_ddl_propagation = off;
	PERFORM %1$s.idem_grant(%2$L, 'consumer');
	PERFORM %1$s.idem_register('inventory.reserve-stock', owner => %2$L);
END$$, :'inbox', :'role')));
\endif

CREATE TABLE stock_item (
	title	 text PRIMARY KEY,
	on_hand	 int NOT NULL,
	reserved int NOT NULL DEFAULT 0
);

-- No key on purpose, as in ../schema.sql: only the inbox prevents a second row.
CREATE TABLE reservation (
	order_id int NOT NULL,
	title	 text NOT NULL REFERENCES stock_item,
	copies	 int NOT NULL
);

SELECT create_distributed_table('stock_item', 'title');
SELECT create_distributed_table('reservation', 'title', colocate_with => 'stock_item');

-- Refuses work that arrives on a node without its claim, which was forgotten, or
-- made on another node.  It cannot tell that a shard has moved away from its
-- records; see carry.  Citus allows triggers on such tables only when told to.
SET citus.enable_unsafe_triggers = on;
CREATE TRIGGER claimed BEFORE INSERT ON reservation
	FOR EACH ROW EXECUTE FUNCTION :inbox.idem_require_claim('inventory.reserve-stock');
