---- Dead letters of older versions

-- Versions before 1.3 stored letters in idem_quarantine, and their dumps and
-- publishers still do.  They move when first needed: maintenance cannot tell
-- whether a restore has yet to bring their records.
CREATE OR REPLACE FUNCTION @schema@._idem_adopt_letters(c int, ids text[])
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH moved AS (
		DELETE FROM @schema@.idem_quarantine
		WHERE consumer_id = c AND message_id = ANY (ids) AND fingerprint = ''
		RETURNING message_id::text, first_at, last_at, deliveries, dismissed_at, delivered_to,
				  coalesce(delivered_to -> 'earlier', '[]') || delivered_to AS contents
	), judged AS MATERIALIZED (
		SELECT *, CASE WHEN delivered_to -> 'stream' IS NOT NULL THEN 'position'
					   WHEN dismissed_at IS NULL THEN @schema@._idem_adopt_record(c, message_id, last_at) END AS kind,
			   (SELECT coalesce(max(l.superseded) + 1, 0) FROM @schema@.idem_letter l
				WHERE l.consumer_id = c AND l.message_id = moved.message_id) AS stored
		FROM moved)
	INSERT INTO @schema@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, settled_at, deliveries, failures,
		 reason, role, application_name, client_addr, payload)
	SELECT c, message_id, stored + jsonb_array_length(contents) - n, coalesce(kind, 'message'), first_at, last_at,
		   coalesce(dismissed_at, CASE WHEN kind IS NULL THEN now() END), deliveries, 1,
		   coalesce(content ->> 'reason', ''), content ->> 'role', content ->> 'application_name',
		   content ->> 'client_addr', content -> 'payload'
	FROM judged, jsonb_array_elements(contents) WITH ORDINALITY e(content, n);
END;

CREATE OR REPLACE FUNCTION @schema@._idem_adopt_letter(c int, id text)
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_letters(c, ARRAY[id]) FROM @schema@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND fingerprint = '';
END;

-- how_many: NULL for all.
CREATE OR REPLACE FUNCTION @schema@._idem_adopt_some_letters(c int, how_many int)
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_letters(c, array_agg(message_id::text))
	FROM (SELECT message_id FROM @schema@.idem_quarantine WHERE consumer_id = c AND fingerprint = ''
		  ORDER BY last_at LIMIT how_many FOR UPDATE SKIP LOCKED) old
	HAVING count(*) > 0;
END;
