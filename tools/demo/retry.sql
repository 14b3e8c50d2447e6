-- A consumer that retries one dead letter, and has its mark before the commit.

SELECT message_id, body FROM idem_retry_take('shipping', 1, lease => '0') \gset

BEGIN;
SELECT idem_claim_retry(:'message_id', 'shipping') = 'claimed' AS claimed \gset
\if :claimed
	SELECT ship(:'body') \gset
	-- If the claim is lost, this finds no row, and psql stops without a commit.
	SELECT WHERE idem_complete() \gset
\endif
\! eval "$at_mark"
COMMIT;
