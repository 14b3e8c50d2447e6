---- What needs an operator
--
-- A view calls functions with its reader's privileges, so these use no private one.

CREATE OR REPLACE VIEW @schema@.idem_attention AS
SELECT reason, message_id::@id_type@ AS message_id, c.name AS consumer, since, clock_timestamp() - since AS age,
	   attempt, deliveries, role, application_name, client_addr,
	   format('SELECT %s.idem_settle(%L, %L, %L, %s', @home@, message_id, c.name, entry, CASE kind
		   WHEN 'unfinished' THEN $$'complete'); -- or 'abandon', if it certainly did not happen$$
		   WHEN 'mismatch' THEN $$'dismiss'); -- or 'forget', and publish the new content again$$
		   WHEN 'unsent' THEN $$'replay'); -- for the next sweep; or 'dismiss', which deletes them$$
		   WHEN 'position' THEN $$'dismiss'); -- to process it, publish it again first$$
		   WHEN 'no body' THEN $$'replay'); -- then publish it again; or 'dismiss', to leave it at that$$
		   WHEN 'attempt' THEN $$'forget'); -- to process it when it is sent again; or 'dismiss', to leave it at that$$
		   ELSE $$'replay'); -- to process it by a retry or when it is sent again; or 'dismiss', to leave it at that$$ END) AS resolve,
	   error, CASE WHEN @reads_payloads@ THEN payload END AS payload, state, failures, due_at, entry
FROM (SELECT CASE WHEN lease_until > clock_timestamp() THEN 'in progress for long' ELSE 'lease ran out' END,
			 'unfinished', concat('attempt ', attempt), consumer_id, message_id::text COLLATE "C", received_at, attempt, NULL::bigint,
			 detail ->> 'role', detail ->> 'application_name', detail ->> 'client_addr',
			 NULL::text, NULL::jsonb, NULL::text, NULL::int, NULL::timestamptz
	  FROM (@unfinished@) r
	  WHERE (lease_until > clock_timestamp()) IS NOT TRUE OR clock_timestamp() - received_at >= @attention_after@
	  UNION ALL
	  SELECT 'given up', CASE WHEN kind = 'message' AND num_nonnulls(body, payload) = 0 THEN 'no body' ELSE kind END,
			 'letter', consumer_id, message_id, first_at, NULL, deliveries,
			 role, application_name, client_addr, reason, coalesce(payload, to_jsonb(encode(body, 'escape'))),
			 CASE WHEN due_at IS NULL THEN 'parked' ELSE 'retrying' END, failures, due_at
	  FROM @schema@.idem_letter WHERE settled_at IS NULL AND superseded = 0
	  UNION ALL
	  -- An empty fingerprint is a letter of a version before 1.3.
	  SELECT CASE fingerprint WHEN '' THEN 'given up' ELSE 'mismatch' END,
			 CASE WHEN fingerprint <> '' THEN 'mismatch' WHEN delivered_to -> 'stream' IS NULL THEN 'message' ELSE 'position' END,
			 CASE fingerprint WHEN '' THEN 'letter' ELSE 'mismatch ' || encode(fingerprint, 'hex') END,
			 consumer_id, message_id, first_at, NULL, deliveries,
			 delivered_to ->> 'role', delivered_to ->> 'application_name', delivered_to ->> 'client_addr',
			 delivered_to ->> 'reason', delivered_to -> 'payload',
			 CASE fingerprint WHEN '' THEN 'parked' END, CASE fingerprint WHEN '' THEN 1 END, NULL
	  FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL
	  UNION ALL
	  SELECT 'unsent', 'unsent', 'unsent', consumer_id, message_id, min(stored_at), NULL, NULL, NULL, NULL, NULL,
			 (array_agg(error ORDER BY stored_at) FILTER (WHERE error IS NOT NULL))[1], NULL,
			 CASE WHEN bool_or(parked) THEN 'parked' WHEN min(due_at) = 'infinity' THEN 'held'
				  WHEN max(failures) > 0 THEN 'retrying' END,
			 coalesce(max(failures), 0), CASE WHEN bool_or(parked) IS NULL THEN nullif(min(due_at), 'infinity') END
	  FROM @schema@.idem_outbox WHERE parked OR clock_timestamp() - stored_at >= @attention_after@
	  GROUP BY consumer_id, message_id
	 ) e(reason, kind, entry, consumer_id, message_id, since, attempt, deliveries, role, application_name, client_addr,
		 error, payload, state, failures, due_at)
	 JOIN @schema@.idem_consumer c USING (consumer_id);
COMMENT ON VIEW @schema@.idem_attention IS
'unfinished attempts, mismatches, open dead letters, and messages that are parked or long unsent, each with the statement that settles it';

CREATE OR REPLACE VIEW @schema@.idem_dead_letters AS
SELECT message_id, c.name AS consumer, error,
	   CASE WHEN allowed THEN coalesce(payload, to_jsonb(encode(body, 'escape'))) END AS payload, since, settled_at,
	   CASE WHEN settled_at IS NULL THEN state ELSE 'settled' END AS state, failures,
	   CASE WHEN settled_at IS NULL THEN due_at END AS due_at,
	   CASE WHEN allowed THEN body END AS body, CASE WHEN allowed THEN headers END AS headers
FROM (SELECT consumer_id, message_id, reason, payload, first_at, settled_at,
			 CASE WHEN superseded > 0 THEN 'superseded' WHEN due_at IS NULL THEN 'parked' ELSE 'retrying' END,
			 failures, due_at, body, headers
	  FROM @schema@.idem_letter
	  UNION ALL
	  SELECT consumer_id, message_id, content ->> 'reason', content -> 'payload', first_at, dismissed_at,
			 CASE WHEN fingerprint <> '' THEN 'mismatch' WHEN content = delivered_to THEN 'parked' ELSE 'superseded' END,
			 CASE fingerprint WHEN '' THEN 1 END, NULL, NULL, content -> 'headers'
	  FROM @schema@.idem_quarantine q,
		   jsonb_array_elements(coalesce(delivered_to -> 'earlier', '[]') || delivered_to) content
	  WHERE delivered_to -> 'reason' IS NOT NULL AND NOT EXISTS (
		  SELECT FROM @schema@.idem_letter l
		  WHERE (l.consumer_id, l.message_id, l.fingerprint) = (q.consumer_id, q.message_id, q.fingerprint)
			AND (l.settled_at IS NULL OR q.dismissed_at IS NOT NULL))
	 ) d(consumer_id, message_id, error, payload, since, settled_at, state, failures, due_at, body, headers)
	 LEFT JOIN @schema@.idem_consumer c USING (consumer_id),
	 (SELECT @lists_payloads@) reader(allowed);
COMMENT ON VIEW @schema@.idem_dead_letters IS
'dead letters and the contents of mismatches, one row for each content, including those settled in the last two retentions';
