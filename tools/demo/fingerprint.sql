-- A consumer with the inbox that also has the inbox compare the content.

BEGIN;
SELECT idem_claim(:'message', 'inventory.reserve-stock',
				  fingerprint => decode(md5(:'content'), 'hex')) AS outcome \gset
SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
	UPDATE stock_item
	SET reserved = reserved + (:'content'::jsonb ->> 'copies')::int
	WHERE book_id = :'dune';
	-- If the claim is lost, this finds no row, and psql stops without a commit.
	SELECT WHERE idem_complete() \gset
\endif
COMMIT;

\echo :outcome
