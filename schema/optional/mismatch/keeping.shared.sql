---- Storing the content of a mismatch

-- Keeps content that differs from what was processed or stored first.  The claim has
-- usually listed it.  failure: the caller and the reason.
CREATE OR REPLACE FUNCTION @private@._idem_keep_mismatch(
	c int, id text, failure jsonb, body bytea, headers jsonb, delivered bytea, known bytea)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
BEGIN
	IF body IS NOT NULL THEN
		failure := failure || jsonb_build_object('payload', @private@._idem_as_payload(body));
	END IF;
	IF headers IS NOT NULL THEN
		failure := failure || jsonb_build_object('headers', headers);
	END IF;
	-- The fingerprint is the key, so content without one gets that of idem_fingerprint().
	delivered := coalesce(delivered, substr(sha256(coalesce(body, '')), 1, 16));

	INSERT INTO @private@.idem_quarantine AS q
		(consumer_id, message_id, fingerprint, known_fingerprint,
		 deliveries, first_at, last_at, delivered_to)
	VALUES (c, id, delivered, coalesce(known, ''), 1, moment, moment, failure)
	ON CONFLICT (consumer_id, message_id, fingerprint) DO UPDATE
	-- An equal value would be compressed and written again.
	SET delivered_to = coalesce(nullif(q.delivered_to || excluded.delivered_to, q.delivered_to), q.delivered_to),
		dismissed_at = NULL;
END $$;
