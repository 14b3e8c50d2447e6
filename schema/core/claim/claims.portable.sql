---- Claims

-- Returns duplicate, and makes that answer as durable as a commit.
CREATE OR REPLACE FUNCTION @schema@._idem_note_duplicate() RETURNS @schema@.idem_outcome LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @schema@._idem_wait_at_commit();
	RETURN 'duplicate';
END $$;

-- The outcome for a message that has a record.
CREATE OR REPLACE FUNCTION @schema@._idem_redelivered(
	c @schema@.idem_consumer, r @schema@.idem_record, delivered bytea, bounded bool)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql AS $$
BEGIN
	IF delivered <> r.fingerprint AND bounded THEN
		BEGIN
			RETURN @schema@._idem_redelivered(c, r, delivered, false);
		EXCEPTION WHEN lock_not_available THEN
			RETURN 'mismatch';		-- another transaction is reporting the same one
		END;
	ELSIF delivered <> r.fingerprint THEN
		-- Whoever holds the mismatch may be a retry that is processing this very content.
		-- At higher isolation levels, that wait ends with a serialization failure.
		IF @schema@._idem_is_marked(r) AND current_setting('transaction_isolation') = 'read committed' THEN
			PERFORM FROM @schema@.idem_quarantine
			WHERE (consumer_id, message_id, fingerprint) = (r.consumer_id, r.message_id, delivered) FOR NO KEY UPDATE;
			PERFORM FROM @schema@.idem_record
			WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id)
			  AND isfinite(completed_at) AND (fingerprint <> delivered) IS NOT TRUE;
			IF FOUND THEN
				RETURN 'duplicate';
			END IF;
		END IF;
		PERFORM @schema@._idem_set_aside(c, r.message_id, delivered, r.fingerprint,
										  @schema@._idem_describe_caller());
		RETURN 'mismatch';
	ELSIF r.completed_at IS NULL THEN
		RETURN CASE WHEN r.lease_until > clock_timestamp() THEN 'in_progress' ELSE 'needs_reconciliation' END;
	END IF;
	-- One renewal per retention period is enough: idem_maintain() allows for the lag.
	IF c.renew AND r.written_at <> now() AND
	   clock_timestamp() - r.received_at > (@schema@._idem_settings()).retention THEN
		PERFORM FROM @schema@.idem_record
		WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id) FOR UPDATE SKIP LOCKED;
		UPDATE @schema@.idem_record SET received_at = clock_timestamp()
		WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id) AND FOUND;
	END IF;
	RETURN @schema@._idem_note_duplicate();
END $$;

-- Decides a delivery.  kind is claim, retry, begin, import or receive; the last is an
-- import that leaves the record of a letter alone.  bounded: within a deadline.
-- line: the key of idem_claim_in_order().
CREATE OR REPLACE FUNCTION @schema@._idem_decide(
	c @schema@.idem_consumer, id text, delivered bytea, kind text, deadline timestamptz DEFAULT NULL,
	lease interval DEFAULT NULL, received timestamptz DEFAULT NULL, bounded bool DEFAULT false,
	line text DEFAULT NULL, OUT outcome @schema@.idem_outcome, OUT new_attempt int)
LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record;
	number int;
	moment timestamptz;
	location tid;
	timeout text;
	decision record;
	is_out_of_order bool;
	is_held bool;
	expected bytea;
BEGIN
	-- Only a deadline costs a subtransaction.
	IF deadline IS NOT NULL THEN
		timeout := current_setting('lock_timeout');
		BEGIN
			PERFORM @schema@._idem_wait_until(deadline);
			decision := @schema@._idem_decide(@schema@._idem_get_consumer(c.name, 'idem_claim'),
				id, delivered, kind, NULL::timestamptz, lease, received, true, line);
			timeout := set_config('lock_timeout', timeout, true);
			outcome := decision.outcome;
			new_attempt := decision.new_attempt;
		EXCEPTION WHEN lock_not_available THEN
			outcome := 'busy';
		END;
		RETURN;
	END IF;

	IF c.consumer_id IS NULL THEN
		c := @schema@._idem_add_consumer(c.name, true);
	END IF;
	IF line IS NOT NULL THEN
		is_out_of_order := @schema@._idem_is_out_of_order(c.consumer_id, id, line);
	END IF;
	-- Reading first avoids waiting for an update of the record.  At higher isolation
	-- levels the snapshot may be stale, which only the INSERT detects, and a read
	-- would make SERIALIZABLE claims of neighboring ids fail each other.
	IF current_setting('transaction_isolation') = 'read committed' OR kind = 'retry' OR is_out_of_order THEN
		SELECT * INTO r FROM @schema@.idem_record WHERE consumer_id = c.consumer_id AND message_id = id COLLATE "C";
	END IF;
	LOOP
		-- A letter refuses a copy that its record admits, if it has other content or is parked with its own.
		IF kind IN ('claim', 'begin') AND r.completed_at = 'infinity' THEN
			SELECT fingerprint INTO expected FROM @schema@.idem_letter
			WHERE consumer_id = c.consumer_id AND message_id = id COLLATE "C" AND superseded = 0 AND settled_at IS NULL
			  AND (fingerprint <> delivered OR due_at IS NULL AND num_nonnulls(body, payload) > 0);
			IF FOUND THEN
				r.fingerprint := expected;
				outcome := @schema@._idem_redelivered(c, r, delivered, bounded);
				RETURN;
			END IF;
		END IF;
		IF kind = 'retry' THEN
			IF NOT @schema@._idem_is_marked(r) THEN
				outcome := 'duplicate';
				RETURN;
			ELSIF r.attempt IS NOT NULL THEN
				RAISE feature_not_supported USING MESSAGE = 'cannot replay a two-phase attempt',
					HINT = 'If its side effect certainly did not happen, use ''forget'' and publish the message again.';
			END IF;
		ELSIF @schema@._idem_exists(r) OR kind = 'receive' AND @schema@._idem_is_marked(r) THEN
			outcome := CASE WHEN kind IN ('import', 'receive') THEN @schema@._idem_note_duplicate()
							ELSE @schema@._idem_redelivered(c, r, delivered, bounded) END;
			RETURN;
		ELSIF is_out_of_order THEN
			outcome := 'out_of_order';
			RETURN;
		END IF;
		moment := least(received, clock_timestamp());
		IF kind IN ('claim', 'retry') THEN
			number := (@schema@._idem_ledger()).made + 1;
		END IF;
		IF r.consumer_id IS NULL THEN
			INSERT INTO @schema@.idem_record
				(written_at, received_at, completed_at, consumer_id, claim_number, message_id, fingerprint)
			VALUES (now(), moment, moment, c.consumer_id, number, id, delivered)
			ON CONFLICT (consumer_id, message_id) DO NOTHING RETURNING ctid INTO location;
		ELSE
			-- An import processes nothing, so it may pass a held letter.  A retry usually keeps
			-- the letter's fingerprint, and storing that now saves a second update.
			SELECT held AND settled_at IS NULL, coalesce(offered, fingerprint) INTO is_held, expected
			FROM @schema@.idem_letter
			WHERE consumer_id = c.consumer_id AND message_id = id COLLATE "C" AND superseded = 0;
			IF is_held AND kind NOT IN ('import', 'receive') THEN
				outcome := 'busy';
				RETURN;
			END IF;
			UPDATE @schema@.idem_record
			SET written_at = now(), received_at = moment, completed_at = moment, attempt = attempt + 1,
				claim_number = number, lease_until = NULL, detail = NULL,
				fingerprint = CASE WHEN kind = 'retry' THEN expected ELSE delivered END
			WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id)
			  AND received_at = r.received_at AND completed_at = r.completed_at AND lease_until IS NOT DISTINCT FROM r.lease_until
			RETURNING ctid INTO location;
		END IF;
		EXIT WHEN FOUND;
		r := @schema@._idem_find(c, id);
	END LOOP;

	IF @schema@._idem_is_marked(r) THEN
		IF kind = 'begin' THEN
			PERFORM @schema@._idem_keep_received(c.consumer_id, id COLLATE "C");
		END IF;
		delivered := @schema@._idem_close_letter(c.consumer_id, id COLLATE "C", delivered, kind = 'retry');
		IF kind = 'retry' AND delivered IS DISTINCT FROM expected THEN
			UPDATE @schema@.idem_record SET fingerprint = delivered WHERE ctid = location;
		END IF;
	END IF;
	IF kind IN ('claim', 'retry') THEN
		PERFORM @schema@._idem_list_claim('m', c.name, id);
	ELSIF kind = 'begin' THEN
		-- A separate step, so that the lease starts after any wait.
		moment := clock_timestamp();
		UPDATE @schema@.idem_record
		SET completed_at = NULL, attempt = coalesce(attempt, 1), received_at = moment,
			lease_until = @schema@._idem_grant_lease(c, lease, moment), detail = @schema@._idem_describe_caller()
		WHERE ctid = location RETURNING attempt INTO new_attempt;
		INSERT INTO @schema@.idem_unfinished VALUES (c.consumer_id, moment, id);
	END IF;
	outcome := 'claimed';
END $$;

-- A claim that the fast path has left; the first three arguments are for _idem_id().
CREATE OR REPLACE FUNCTION @schema@._idem_claim(
	id_type regtype, printed text, is_null bool, consumer text, fingerprint bytea, max_wait interval)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @settings@ AS $$
DECLARE
	c @schema@.idem_consumer;
BEGIN
	IF max_wait IS NULL THEN
		c := @schema@._idem_get_consumer(consumer, 'idem_claim');
	ELSE
		c.name := consumer;		-- looked up within the deadline
	END IF;
	RETURN (@schema@._idem_decide(c, @schema@._idem_id(id_type, printed, is_null), @schema@._idem_check_fingerprint(fingerprint),
		'claim', @schema@._idem_deadline('max_wait', max_wait))).outcome;
END $$;

-- False, at a high cost per row: in a filter, it makes the planner prefer an index even
-- on a table of two rows.  For the fast path, where setting enable_seqscan costs too much.
CREATE OR REPLACE FUNCTION @schema@._idem_scan_penalty(consumer_id int) RETURNS bool
LANGUAGE plpgsql COST 100000 AS $$
BEGIN
	RETURN false;
END $$;

-- The fast path: a transaction's first claim, if new or a duplicate.  Anything else falls through to
-- _idem_claim().  Of the usual settings, it can afford only the search path, without which it would
-- be planned again whenever the caller's changes.
CREATE OR REPLACE FUNCTION @schema@.idem_claim(
	message_id anycompatible, consumer text, fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
BEGIN
	<<fast>>
	BEGIN
		-- Each transaction pays to set up the expressions it reaches, hence the nesting.
		IF @schema@._idem_citus_forbids_claims() OR max_wait IS NOT NULL OR fingerprint IS NOT NULL OR
		   NOT @schema@._idem_is_id_type(pg_typeof(message_id)) THEN
			EXIT fast WHEN @schema@._idem_is_bad_fingerprint(fingerprint) OR NOT @schema@._idem_is_id_type(pg_typeof(message_id));
			-- lock_timeout can hold no more.
			IF max_wait BETWEEN '0' AND '24 days' THEN
				RETURN @schema@._idem_claim_within(message_id::text, consumer, fingerprint, max_wait);
			END IF;
			EXIT fast WHEN max_wait IS NOT NULL;
		END IF;
		EXIT fast WHEN @schema@._idem_is_bad_id(message_id::text) OR @schema@._idem_is_distributed('@schema@.idem_record'::regclass) OR
					   current_setting('@ledger@_keys', true) <> '';
		INSERT INTO @schema@.idem_record
			(written_at, received_at, completed_at, consumer_id, claim_number, message_id, fingerprint)
		SELECT CURRENT_TIMESTAMP, CURRENT_TIMESTAMP, CURRENT_TIMESTAMP, c.consumer_id, 1, message_id::text, fingerprint
		FROM @schema@.idem_consumer c
		WHERE c.name = consumer COLLATE "C" AND (@schema@._idem_acts_for(c.owner) OR @schema@._idem_acts_for_all())
		ON CONFLICT DO NOTHING;
		IF FOUND THEN
			-- One expression costs less than two statements; the result is never NULL.
			RETURN CASE WHEN set_config('@ledger@_keys', ARRAY['m', consumer, message_id::text]::text, true) IS NOT NULL
						THEN 'claimed'::@schema@.idem_outcome END;
		END IF;
		PERFORM FROM @schema@.idem_record r
		WHERE r.consumer_id = (SELECT c.consumer_id FROM @schema@.idem_consumer c
							   WHERE c.name = consumer COLLATE "C" AND NOT c.renew
								 AND (@schema@._idem_acts_for(c.owner) OR @schema@._idem_acts_for_all()))
		  AND r.message_id = message_id::text COLLATE "C" AND (r.fingerprint <> fingerprint) IS NOT TRUE
		  AND (isfinite(r.completed_at) OR @schema@._idem_scan_penalty(r.consumer_id));
		IF FOUND AND current_setting('synchronous_standby_names') = '' THEN
			RETURN 'duplicate'::@schema@.idem_outcome;
		END IF;
	END;
	RETURN @schema@._idem_claim(pg_typeof(message_id), concat(message_id), message_id IS NULL, consumer, fingerprint, max_wait);
END $$;

-- The same body for internal calls, which must not go to a polymorphic function.
CREATE OR REPLACE FUNCTION @schema@._idem_claim_text(
	message_id text, consumer text, fingerprint bytea, max_wait interval)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql AS @body_of idem_claim@;

-- A claim with max_wait tries the fast path under that limit.  After a timeout, _idem_claim() finds
-- out whether the answer is known all the same.
CREATE OR REPLACE FUNCTION @schema@._idem_claim_within(id text, consumer text, fingerprint bytea, max_wait interval)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql AS $$
DECLARE
	timeout text := current_setting('lock_timeout');
	outcome @schema@.idem_outcome;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := set_config('lock_timeout', greatest(1, ceil(1000 * date_part('epoch', max_wait)))::int::text, true);
	outcome := @schema@._idem_claim_text(id, consumer, fingerprint, NULL::interval);
	ignored := set_config('lock_timeout', timeout, true);
	RETURN outcome;
EXCEPTION WHEN lock_not_available THEN
	RETURN @schema@._idem_claim('text'::regtype, id, id IS NULL, consumer, fingerprint, interval '0');
END $$;

-- Raises the error of a strict claim.  It rolls back this transaction's earlier
-- claim, if there is one, so that case must not be reported as a duplicate.
CREATE OR REPLACE FUNCTION @schema@._idem_refuse(
	outcome @schema@.idem_outcome, claimed_here bool, id text, consumer text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	e record;
BEGIN
	SELECT * INTO STRICT e FROM (VALUES
		('here', '55000', 'message was claimed before in this transaction', 'Have it redelivered.'),
		('duplicate', 'ID001', 'message has been processed already', 'Acknowledge it.'),
		('busy', 'ID002', 'message is held by another transaction', 'Have it redelivered later.'),
		('in_progress', 'ID003', 'message is in progress', 'Have it redelivered later.'),
		('needs_reconciliation', 'ID004', 'message was left half-done',
		 'Call idem_takeover() first, then ask the external system whether the side effect happened.'),
		('mismatch', 'ID005', 'message has other content than before',
		 'Dead-letter it. To have it listed in idem_attention, repeat the call with idem_claim() and commit.'),
		('out_of_order', 'ID006', 'message is out of order', 'Have it redelivered later.')
	) v(cause, code, message, hint)
	WHERE cause = CASE WHEN claimed_here THEN 'here' ELSE outcome::text END;
	RAISE USING ERRCODE = e.code, MESSAGE = e.message, HINT = e.hint,
		DETAIL = format('Message "%s", consumer "%s".', id, consumer),
		SCHEMA = (parse_ident('@schema@'))[1], TABLE = 'idem_inbox';
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_strict(
	message_id anycompatible, consumer text, fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
DECLARE
	id text := @id@;
	outcome @schema@.idem_outcome := @schema@._idem_claim_text(id, consumer, fingerprint, max_wait);
BEGIN
	IF outcome <> 'claimed' THEN
		PERFORM @schema@._idem_refuse(outcome,
			@schema@._idem_completed_here(@schema@._idem_find(@schema@._idem_get_consumer(consumer), id)), id, consumer);
	END IF;
	RETURN outcome;
END $$;

-- The outcomes that reading a batch's records predicts.  A duplicate that has nothing to write
-- is final, and a message without a record has yet to be claimed.  The others get NULL.
CREATE OR REPLACE FUNCTION @schema@._idem_expect_outcomes(c @schema@.idem_consumer, ids text[], fingerprints bytea[])
RETURNS @schema@.idem_outcome[] LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	renew_after interval;
BEGIN
	-- The second copy of an id depends on the first.
	PERFORM FROM unnest(ids COLLATE "C") id GROUP BY id HAVING count(*) > 1;
	IF FOUND THEN
		RETURN array_fill(NULL::@schema@.idem_outcome, ARRAY[cardinality(ids)]);
	ELSIF c.renew THEN
		renew_after := (@schema@._idem_settings()).retention;
	END IF;
	-- A join that was planned on an empty inbox would read the whole index.
	RETURN ARRAY(
		SELECT CASE WHEN @schema@._idem_is_bad_fingerprint(delivered) IS NOT TRUE THEN
			CASE (SELECT isfinite(r.completed_at) IS TRUE AND
						 (r.fingerprint <> delivered OR clock_timestamp() - r.received_at > renew_after) IS NOT TRUE
				  FROM @schema@.idem_record r WHERE r.consumer_id = c.consumer_id AND r.message_id = id COLLATE "C")
				WHEN true THEN 'duplicate'::@schema@.idem_outcome
				WHEN false THEN NULL
				ELSE 'claimed'
			END END
		FROM unnest(ids, fingerprints) batch(id, delivered));
END $$;

-- Makes the expected claims with one INSERT, in key order.  False, with nothing claimed, if
-- the batch has to be decided one message at a time.
--
-- It is all or nothing, to keep that order.  Say b is a stored message in the batch {a, b, c}.
-- Inserting a and c first would lock b after c, and could deadlock with the batch {b, c}.
CREATE OR REPLACE FUNCTION @schema@._idem_claim_at_once(
	c @schema@.idem_consumer, ids text[], fingerprints bytea[], outcomes @schema@.idem_outcome[])
RETURNS bool LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	new_ids text[];
	new_fingerprints bytea[];
BEGIN
	IF array_position(outcomes, NULL) IS NOT NULL THEN
		RETURN false;
	END IF;
	SELECT array_agg(id), array_agg(delivered) INTO new_ids, new_fingerprints
	FROM (SELECT * FROM unnest(ids COLLATE "C", fingerprints, outcomes) batch(id, delivered, outcome)
		  WHERE outcome = 'claimed' ORDER BY id) sorted;
	IF new_ids IS NULL THEN
		RETURN true;
	END IF;

	-- Unlike ON CONFLICT, this stops at a message that another transaction has claimed meanwhile.
	BEGIN
		INSERT INTO @schema@.idem_record
			(written_at, received_at, completed_at, consumer_id, claim_number, message_id, fingerprint)
		SELECT now(), moment, moment, c.consumer_id, number, id, delivered
		FROM (SELECT *, clock_timestamp() AS moment
			  FROM unnest(new_ids, new_fingerprints) WITH ORDINALITY batch(id, delivered, number)) timed;
	EXCEPTION WHEN unique_violation THEN
		RETURN false;
	END;
	PERFORM @schema@._idem_list_first_claims(c.name, new_ids);
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_many(
	message_ids anycompatiblearray, consumer text, fingerprints bytea[] DEFAULT NULL,
	max_wait interval DEFAULT NULL, OUT message_id text, OUT outcome @schema@.idem_outcome)
RETURNS SETOF record LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_claim_many', max_wait IS NOT NULL);
	deadline timestamptz := @schema@._idem_deadline('max_wait', max_wait);
	ids text[] COLLATE "C";
	outcomes @schema@.idem_outcome[];
	is_decided bool := false;
	e record;
BEGIN
	PERFORM @schema@._idem_check_array('message_ids', message_ids IS NULL, array_ndims(message_ids)),
			@schema@._idem_base_id_type(pg_typeof(message_ids[1])), @schema@._idem_note_batch();
	ids := ARRAY(SELECT @schema@._idem_check_id(m::text) FROM unnest(message_ids) m);
	PERFORM @schema@._idem_check_array('fingerprints', false, array_ndims(fingerprints));
	IF cardinality(fingerprints) <> cardinality(ids) THEN
		RAISE array_subscript_error USING MESSAGE = 'there must be as many fingerprints as message ids',
			HINT = 'Pass NULL for a message whose fingerprint is unknown.';
	END IF;

	-- The fast path costs a subtransaction, so it is only for a transaction's first claims.  It
	-- reads before it writes; _idem_decide() says why that needs READ COMMITTED.
	IF cardinality(ids) > 1 AND deadline IS NULL AND c.consumer_id IS NOT NULL AND
	   concat(current_setting('@ledger@', true), current_setting('@ledger@_keys', true)) = '' AND
	   current_setting('transaction_isolation') = 'read committed' THEN
		outcomes := @schema@._idem_expect_outcomes(c, ids, fingerprints);
		is_decided := @schema@._idem_claim_at_once(c, ids, fingerprints, outcomes);
	ELSE
		outcomes := array_fill(outcome, ARRAY[cardinality(ids)]);
	END IF;
	IF NOT is_decided THEN
		-- Key order keeps overlapping batches from deadlocking.
		FOR e IN SELECT * FROM unnest(ids, fingerprints, outcomes) WITH ORDINALITY u(id, fingerprint, expected, n)
				 WHERE expected IS DISTINCT FROM 'duplicate' ORDER BY id, n LOOP
			outcomes[e.n] := (@schema@._idem_decide(
				c, e.id, @schema@._idem_check_fingerprint(e.fingerprint), 'claim', deadline)).outcome;
		END LOOP;
	END IF;
	IF 'duplicate' = ALL (outcomes) THEN
		PERFORM @schema@._idem_wait_at_commit();
	END IF;
	RETURN QUERY SELECT * FROM unnest(ids, outcomes);
END $$;
