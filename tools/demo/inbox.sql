-- A consumer with the inbox: claim, work and complete in one transaction.

BEGIN;
SELECT idem_claim(:'message', 'inventory.reserve-stock') AS outcome \gset
SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
	UPDATE stock_item SET reserved = reserved + 2 WHERE book_id = :'dune';
	-- If the claim is lost, this finds no row, and psql stops without a commit.
	SELECT WHERE idem_complete() \gset
\endif
\! eval "$at_mark"
COMMIT;

\echo :outcome
