-- A consumer that stores its event with the claim.  Whatever the outcome, it
-- then publishes what is unsent.  The variable "mark" says where its mark is.

SELECT :'mark' = 'commit' AS after_commit, :'mark' = 'publish' AS after_publish \gset

BEGIN;
SELECT idem_claim(:'message', 'inventory.reserve-stock') AS outcome \gset
SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
	UPDATE stock_item SET reserved = reserved + 2 WHERE book_id = :'dune';
	SELECT idem_send('stock-events', 'StockReserved') \gset
	-- If the claim is lost, this finds no row, and psql stops without a commit.
	SELECT WHERE idem_complete() \gset
\endif
COMMIT;
\if :after_commit
	\! eval "$at_mark"
\endif

SELECT id, convert_from(body, 'UTF8') FROM idem_unsent_ready(:'message', 'inventory.reserve-stock')
\g |while IFS='|' read -r id body; do "$provider" execute "$id" "$body"; done
\if :after_publish
	\! eval "$at_mark"
\endif
SELECT idem_sent(ARRAY(SELECT id FROM idem_unsent_ready(:'message', 'inventory.reserve-stock'))) \gset

\echo :outcome
