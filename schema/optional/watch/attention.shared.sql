---- What needs an operator
--
-- A view calls functions with its reader's privileges, so these use no private one.
-- Whatever reads a body is in the outermost SELECT list, where the planner drops it
-- unless the query asks for that column.  It drops the lookups of outgoing messages likewise.
--
-- An error can quote a row, and its cause may keep some of that.  So both are as secret as a body.

CREATE OR REPLACE VIEW @schema@.idem_attention AS
SELECT reason, message_id::@id_type@ AS message_id, c.name AS consumer,
	   since, clock_timestamp() - since AS age, attempt, deliveries,
	   coalesce(role, details ->> 'role') AS role,
	   coalesce(application_name, details ->> 'application_name') AS application_name,
	   coalesce(client_addr, details ->> 'client_addr') AS client_addr,
	   CASE WHEN kind = 'repeating' THEN '-- Wait: a runner will repeat this call with the same idempotency key.' ELSE
	   -- Every action can delete or repeat something, so the operator has to fill it in.
	   format($$SELECT %s.idem_settle(%L, %L, %L, '?'); -- %s$$, @home@, message_id, c.name, entry, CASE
		   WHEN kind = 'unfinished' AND starts_with(message_id, 'effect:')
				THEN $$'done' if it happened, or 'redo' if it certainly did not$$
		   WHEN kind = 'unfinished' THEN $$'complete' if it happened, or 'abandon' if it certainly did not$$
		   WHEN kind = 'mismatch'
				THEN $$'adopt' if it corrects a stored message, or 'dismiss' if its content is not needed$$
		   WHEN kind = 'unsent'
				THEN $$'replay' to try again, 'skip' to delete the one that failed, or 'discard' to delete all$$
		   WHEN kind = 'position' OR details -> 'stream' IS NOT NULL
				THEN $$'dismiss', after publishing it again if it is to be processed$$
		   WHEN kind = 'no body' THEN $$'replay' to process it when it is sent again, or 'dismiss' to drop it$$
		   WHEN kind = 'attempt' THEN $$'forget' to process it when it is sent again, or 'dismiss' to drop it$$
		   ELSE $$'replay' to process it, or 'dismiss' to drop it$$ END) END AS resolve,
	   CASE WHEN @reads_payloads@
			THEN @schema@.idem_error_text(coalesce(error, details ->> 'reason'))
	   END AS error,
	   CASE WHEN @reads_payloads@
			THEN coalesce(payload, details -> 'payload', to_jsonb(encode(body, 'escape')))
	   END AS payload,
	   state, failures, due_at, entry,
	   CASE WHEN @reads_payloads@
			THEN coalesce(cause, @schema@.idem_cause(coalesce(error, details ->> 'reason')))
	   END AS cause,
	   CASE WHEN @reads_payloads@
			THEN @schema@.idem_body_text(body, coalesce(payload, details -> 'payload'))
	   END AS body_text,
	   -- Not in "error", because programs select by that column, and an attempt has other actions.
	   CASE WHEN @reads_payloads@
			THEN @schema@.idem_error_text(split_part(effect_error, chr(10) || 'The outcome of ', 1))
	   END AS effect_error
FROM (
	-- Each branch returns its ids as text, or a condition on the id would not reach the tables.
	--
	-- Alerts pass over what is being retried unless it is unsent, and a window can last for days.
	SELECT CASE WHEN repeat_at IS NOT NULL AND clock_timestamp() - received_at >= @attention_after@ THEN 'unsent'
				WHEN lease_until > clock_timestamp() THEN 'in progress for long'
				ELSE 'lease ran out' END,
		   CASE WHEN repeat_at IS NULL THEN 'unfinished' ELSE 'repeating' END,
		   concat('attempt ', attempt), consumer_id, message_id::text COLLATE "C",
		   received_at, attempt, NULL::bigint, CASE WHEN repeat_at IS NOT NULL THEN 'retrying' END,
		   NULL::int, repeat_at, NULL::text, NULL::text,
		   detail ->> 'role', detail ->> 'application_name', detail ->> 'client_addr',
		   NULL::jsonb, (SELECT body FROM @schema@.idem_outbox WHERE id = outgoing_id), NULL::jsonb, effect_error
	FROM (@unfinished@) r LEFT JOIN LATERAL (
		-- An effect's outgoing message.  An error that does not name the record is no answer to this
		-- attempt.  If the effect has an idempotency window, the packages store the error as:
		--
		--     HTTPError: 503
		--     The outcome of effect:KEY is unknown. A runner may repeat the call within 86340 seconds of the first.
		--
		-- That time counts from the record, which a repetition keeps.  The second line is a format that
		-- released packages write, so this must always read it.  They cut the first line to make it fit.
		SELECT min(o.id::text COLLATE "C")::uuid AS outgoing_id,
			   min(o.error) FILTER (WHERE is_answer) AS effect_error,
			   min(next_try) FILTER (WHERE is_answer AND o.parked IS NULL AND o.held IS NULL
									   AND greatest(next_try, clock_timestamp()) < repeat_until) AS repeat_at
		FROM @schema@.idem_outbox o, LATERAL (
			SELECT o.headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key'],
				   hashtext(o.headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key']),
				   hashtext(substr(r.message_id::text, 8) COLLATE "default"),
				   CASE WHEN r.message_id::text COLLATE "C" ~ '^effect:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'
						THEN substr(r.message_id::text, 8)::uuid END,
				   strpos(o.error, r.message_id::text COLLATE "C") > 0,
				   greatest(o.due_at, r.lease_until),
				   CASE WHEN o.error COLLATE "C" ~ 'may repeat the call within [0-9]{1,9} seconds of the first[.]$'
						THEN r.received_at + split_part(o.error, ' ', -5)::int * interval '1 second' END
		) v (key, key_hash, wanted_hash, own_id, is_answer, next_try, repeat_until)
		-- As in _idem_effect_messages().  The planner has no statistics for the partial index, so without
		-- the redundant BETWEEN its estimate would set off JIT compilation.  IS TRUE keeps it from the
		-- indexes that begin with the consumer.
		WHERE starts_with(r.message_id::text COLLATE "C", 'effect:')
		  AND (key_hash = wanted_hash AND key_hash BETWEEN wanted_hash AND wanted_hash OR o.id = own_id)
		  AND (o.consumer_id = r.consumer_id) IS TRUE
		  AND 'effect:' || coalesce(key, o.id::text) = r.message_id::text COLLATE "C"
	) effect ON true
	WHERE (lease_until > clock_timestamp()) IS NOT TRUE
	   OR clock_timestamp() - received_at >= @attention_after@
	UNION ALL
	SELECT CASE WHEN is_untried THEN 'overdue' ELSE 'given up' END,
		   CASE WHEN kind = 'message' AND num_nonnulls(body, payload) = 0 THEN 'no body' ELSE kind END,
		   'letter', consumer_id, message_id::text, first_at, NULL, deliveries, state, failures, due_at,
		   error, cause, role, application_name, client_addr, payload, body, NULL, NULL
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0 AND NOT is_waiting
	UNION ALL
	SELECT 'mismatch', 'mismatch', 'mismatch ' || encode(fingerprint, 'hex'), consumer_id,
		   message_id::text, first_at, NULL, deliveries, NULL, NULL, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to, NULL
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint <> ''
	UNION ALL
	-- Letters of versions before 1.3
	SELECT 'given up', 'older', 'letter', consumer_id,
		   message_id::text, first_at, NULL, deliveries, 'parked', 1, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to, NULL
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint = ''
	UNION ALL
	SELECT 'unsent', 'unsent', 'unsent', consumer_id, message_id::text, min(stored_at), NULL, NULL,
		   CASE WHEN bool_or(parked) THEN 'parked' WHEN min(next_try) = 'infinity' THEN 'held'
				WHEN max(failures) > 0 THEN 'retrying' END,
		   coalesce(max(failures), 0),
		   CASE WHEN bool_or(parked) IS NULL THEN nullif(min(next_try), 'infinity') END,
		   (array_agg(error ORDER BY stored_at) FILTER (WHERE error IS NOT NULL))[1],
		   NULL, NULL, NULL, NULL, NULL,
		   -- The message whose error is shown, or else the oldest.
		   (SELECT shown.body FROM @schema@.idem_outbox shown
			WHERE shown.id = (array_agg(m.id ORDER BY m.error IS NULL, m.stored_at))[1]),
		   NULL, NULL
	FROM (
		SELECT consumer_id, message_id, stored_at, due_at, failures, error, held, parked, id, headers
		FROM @schema@.idem_outbox WHERE ordering_key IS NULL OR parked
		UNION ALL
		-- Of an ordering key, only the first message needs attention.  A lookup for each
		-- message would cost far more, and its estimate would set off JIT compilation.
		SELECT * FROM (
			SELECT DISTINCT ON (consumer_id, ordering_key)
				   consumer_id, message_id, stored_at, due_at, failures, error, held, parked, id, headers
			FROM @schema@.idem_outbox WHERE ordering_key IS NOT NULL
			ORDER BY consumer_id, ordering_key, place) firsts
		WHERE parked IS NULL
	) m, LATERAL (SELECT CASE WHEN held THEN 'infinity' ELSE due_at END) o(next_try)
	WHERE (parked OR (SELECT clock_timestamp()) - stored_at >= (SELECT @attention_after@))
	  -- An effect whose attempt is listed above has no second entry.  NOT IN is hashed, whereas
	  -- NOT EXISTS could become a nested loop, since an outage outruns the statistics.
	  AND concat(consumer_id, ' effect:', coalesce(
			headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key'], id::text)) COLLATE "C" NOT IN (
		SELECT concat(r.consumer_id, ' ', r.message_id::text) COLLATE "C" FROM (@unfinished@) r
		WHERE (lease_until > clock_timestamp()) IS NOT TRUE OR clock_timestamp() - received_at >= @attention_after@)
	GROUP BY consumer_id, message_id
) entries (reason, kind, entry, consumer_id, message_id, since, attempt, deliveries, state,
		   failures, due_at, error, cause, role, application_name, client_addr,
		   payload, body, details, effect_error)
JOIN @schema@.idem_consumer c USING (consumer_id);
COMMENT ON VIEW @schema@.idem_attention IS
'unfinished attempts, mismatches, open dead letters, and messages that are parked or long unsent, '
'each with a statement that settles it once its action is filled in';
