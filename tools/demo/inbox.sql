-- A consumer with the inbox: claim, work and complete in one transaction.

SET idem_inbox.require_finish = on;

BEGIN;
SELECT idem_claim(:'message', 'inventory.reserve-stock') AS outcome \gset
SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
	UPDATE stock_item SET reserved = reserved + 2 WHERE book_id = :'dune';
	SELECT idem_complete() AS completed \gset
\endif
\! eval "$at_mark"
COMMIT;

\echo :outcome
