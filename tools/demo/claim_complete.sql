-- One delivery, step by step: claim, work, complete, commit.

BEGIN;
SELECT idem_claim(:'message', 'inventory.reserve-stock') AS outcome \gset
SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
	UPDATE stock_item SET reserved = reserved + 2 WHERE book_id = :'dune';
	SELECT idem_complete()::text AS completed \gset
	-- If the claim is lost, this finds no row, and psql stops without a commit.
	SELECT WHERE :'completed' \gset
\endif
COMMIT;

\echo 'idem_claim() ->' :outcome'; the work; idem_complete() ->' :completed'; COMMIT'
