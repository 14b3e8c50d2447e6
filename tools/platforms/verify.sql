-- Checks what fill.sql has stored.  The output must be the same on every platform.
SET timezone = 'UTC';
SET datestyle = 'ISO';

SELECT consumer, count(*),
	   md5(string_agg((message_id, state, fingerprint, result, attempt, received_at,
					   completed_at)::text, '' ORDER BY message_id::text COLLATE "C"))
FROM idem_inbox GROUP BY consumer ORDER BY consumer;

SELECT md5(string_agg(idem_fingerprint(id) || idem_short_id(repeat(id, 200))::bytea, '' ORDER BY n))
FROM sent WHERE n <= 100;

BEGIN;
DO $$
BEGIN
	ASSERT (SELECT count(*) FROM idem_record) < 1000, 'most records are packed';
	ASSERT NOT EXISTS (SELECT FROM idem_check()), 'the history is intact';
	ASSERT (SELECT bool_and(idem_claim(id, 'bulk', idem_fingerprint(body)) = 'duplicate')
			FROM sent), 'ids and fingerprints match';
	ASSERT (SELECT bool_and(outcome = 'duplicate')
			FROM idem_claim_many(ARRAY(SELECT id FROM sent), 'bulk')), 'a batch finds them';
	ASSERT (SELECT bool_and(idem_claim(id::uuid, 'bulk') = 'duplicate')
			FROM sent WHERE n % 5 = 0), 'UUIDs match';
	ASSERT (SELECT bool_and(idem_claim(id::bigint, 'bulk') = 'duplicate')
			FROM sent WHERE n % 5 = 1), 'numbers match';
	ASSERT (SELECT bool_and(idem_claim('new ' || id, 'bulk') = 'claimed')
			FROM sent WHERE n <= 100), 'new ids are claimed';
	ASSERT idem_claim_position('é', 5000000000, 'stream') = 'duplicate', 'the position is kept';
END
$$;
ROLLBACK;
