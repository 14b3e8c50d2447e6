-- One message, sent to any node:
--
--     psql -d bookstore -v ON_ERROR_STOP=1 -v message_id=order-1042/placed \
--         -v title=Dune -v order_id=1042 -v copies=2 -f reserve.sql
SELECT extnamespace::regnamespace AS inbox FROM pg_extension WHERE extname = 'idem_inbox' \gset

BEGIN;

-- The row of the title decides where this runs: on the node that has it.  If
-- there is no such row, nothing is claimed, and psql stops here.
SELECT :inbox.idem_claim(:'message_id', 'inventory.reserve-stock') AS outcome
FROM stock_item WHERE title = :'title' \gset
\echo :outcome

SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
INSERT INTO reservation VALUES (:order_id, :'title', :copies);
UPDATE stock_item SET reserved = reserved + :copies WHERE title = :'title';
-- If the claim is lost, this raises P0002, and psql stops without a commit.
SELECT :inbox.idem_complete(:'message_id', 'inventory.reserve-stock') AS completed FROM stock_item WHERE title = :'title' \gset
\endif
COMMIT;
