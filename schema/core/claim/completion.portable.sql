---- Completing and releasing

-- Completes the open claims or, for idem_finish(), all claims.  Returns how many.
CREATE OR REPLACE FUNCTION @schema@._idem_complete_all(result jsonb, only_open bool) RETURNS int
LANGUAGE plpgsql AS $$
DECLARE
	ledger @schema@._idem_counts := @schema@._idem_ledger();
	messages int := CASE WHEN only_open THEN ledger.open_messages ELSE ledger.messages END;
	positions int := CASE WHEN only_open THEN ledger.open_positions ELSE ledger.positions END;
	claim record;
	latest int;
BEGIN
	IF result IS NOT NULL THEN
		PERFORM @schema@._idem_check_result(result);
		-- _finished is the number of the last message that idem_finish() has given a result.
		FOR claim IN SELECT * FROM @schema@._idem_listed_claims(CASE WHEN only_open THEN ledger.completed
						 ELSE coalesce(nullif(current_setting('@ledger@_finished', true), '')::int, 0) END)
					 WHERE kind = 'm' LOOP
			UPDATE @schema@.idem_record SET detail = coalesce(detail, result)
			WHERE consumer_id = (SELECT consumer_id FROM @schema@.idem_consumer WHERE name = claim.consumer)
			  AND message_id = claim.id AND @schema@._idem_written_here(xmin, written_at)
			  AND claim_number > CASE WHEN only_open THEN ledger.completed ELSE -1 END;
			CONTINUE WHEN NOT FOUND;
			PERFORM @schema@._idem_get_consumer(claim.consumer);	-- another role may have claimed it
			latest := greatest(latest, claim.number);
		END LOOP;
		IF latest IS NOT NULL AND NOT only_open THEN
			PERFORM set_config('@ledger@_finished', latest::text, true);
		ELSIF latest IS NULL AND positions > 0 AND (only_open OR messages = 0) THEN
			RAISE feature_not_supported USING MESSAGE = 'cannot store a result with a stream position',
				HINT = 'Complete it without a result.';
		END IF;
	END IF;
	IF ledger.made > 0 THEN
		ledger := ROW(ledger.made, ledger.made, ledger.messages, 0, ledger.positions, 0);
		PERFORM @schema@._idem_save_ledger(ledger);
	ELSIF only_open AND current_setting('@ledger@_batch', true) IS DISTINCT FROM 'on' THEN
		PERFORM @schema@._idem_refuse_without_claim() WHERE NOT @schema@._idem_guard_is_waived();
	END IF;
	RETURN messages + positions;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_finish(result jsonb DEFAULT NULL)
RETURNS int LANGUAGE plpgsql @definer@ AS $$
BEGIN
	-- The fast path of idem_complete().
	IF current_setting('@ledger@_keys', true) <> '' AND (current_setting('@ledger@', true) <> '') IS NOT TRUE AND
	   result IS NULL AND current_setting('transaction_read_only') = 'off' THEN
		RETURN CASE WHEN set_config('@ledger@', '(1,1,1,0,0,0)', true) IS NOT NULL THEN 1 END;
	END IF;
	PERFORM @schema@._idem_check_writable('idem_finish');
	RETURN @schema@._idem_complete_all(result, false);
END $$;

-- The record of a message that this transaction has claimed, else NULL.
CREATE OR REPLACE FUNCTION @schema@._idem_own_claim(c @schema@.idem_consumer, id text)
RETURNS @schema@.idem_record LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_find(c, id);
BEGIN
	IF r.claim_number IS NOT NULL AND @schema@._idem_completed_here(r) THEN
		RETURN r;
	ELSIF r.consumer_id IS NULL AND @schema@._idem_position_claimed_here(c, id) THEN
		RAISE feature_not_supported USING MESSAGE = 'cannot complete or release a single stream position',
			HINT = 'Use idem_complete() without arguments, or roll back.';
	END IF;
	RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_complete_attempt(
	c @schema@.idem_consumer, id text, result jsonb, token int)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_lock_attempt(c, id, token, true);
BEGIN
	DELETE FROM @schema@.idem_unfinished
	WHERE (consumer_id, received_at, message_id) = (r.consumer_id, r.received_at, r.message_id);
	UPDATE @schema@.idem_record
	SET written_at = now(), completed_at = clock_timestamp(), lease_until = NULL, detail = result
	WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id);
	IF NOT FOUND THEN
		PERFORM @schema@._idem_wait_at_commit();
		RETURN false;
	END IF;
	PERFORM @schema@._idem_list_claim('a', c.name, id);
	RETURN true;
END $$;

-- The caller has lost its claim, or has ignored the claim's outcome.  A retry cures neither, so both get one error.
CREATE OR REPLACE FUNCTION @schema@._idem_refuse_without_claim() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE no_data_found USING MESSAGE = 'transaction does not hold the claim to complete',
		DETAIL = 'The claim did not succeed, as for a duplicate, or it was rolled back, or made on another connection or under another id.',
		HINT = 'Work and call idem_complete() only if the outcome is ''claimed''. If it was, the claim is lost: do not repeat the message, because writes after the loss may have committed.';
END $$;

-- What the fast path of idem_complete() has left; the first three arguments are for _idem_id().
CREATE OR REPLACE FUNCTION @schema@._idem_complete(
	id_type regtype, printed text, is_null bool, consumer text, result jsonb, attempt int)
RETURNS bool LANGUAGE plpgsql @settings@ AS $$
DECLARE
	c @schema@.idem_consumer;
	id text;
	r @schema@.idem_record;
	ledger @schema@._idem_counts;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_complete');
	IF consumer IS NULL AND attempt IS NULL THEN
		IF id_type = '@schema@.idem_omitted'::regtype THEN
			RETURN @schema@._idem_complete_all(result, true) > 0;
		ELSIF id_type = 'jsonb'::regtype THEN
			IF result IS NOT NULL THEN
				RAISE invalid_parameter_value USING MESSAGE = 'result must not be given twice';
			END IF;
			RETURN @schema@._idem_complete_all(nullif(printed, '')::jsonb, true) > 0;
		END IF;
	END IF;

	c := @schema@._idem_get_consumer(consumer, 'idem_complete');
	id := @schema@._idem_id(id_type, printed, is_null);
	PERFORM @schema@._idem_check_result(result);
	r := @schema@._idem_own_claim(c, id);
	ledger := @schema@._idem_ledger();
	IF r.claim_number > ledger.completed AND (attempt IS NULL OR attempt = r.attempt) THEN
		UPDATE @schema@.idem_record t SET claim_number = 0, detail = result
		WHERE (t.consumer_id, t.message_id) = (r.consumer_id, r.message_id);
		ledger.open_messages := ledger.open_messages - 1;
		PERFORM @schema@._idem_save_ledger(ledger);
		RETURN true;
	END IF;
	IF r.claim_number IS NULL AND attempt IS NULL THEN
		-- It can mean a two-phase record.  A claim that follows an abandoned attempt is numbered too, but never 1.
		r := @schema@._idem_find(c, id);
		PERFORM @schema@._idem_refuse_without_claim()
		WHERE NOT @schema@._idem_exists(r) OR r.completed_at IS NOT NULL AND r.attempt IS DISTINCT FROM 1;
	END IF;
	RETURN @schema@._idem_complete_attempt(c, id, result, attempt);
END $$;

-- Setting search_path is too expensive for the fast paths, so every name here is schema-qualified.
CREATE OR REPLACE FUNCTION @schema@.idem_complete(
	message_id anycompatible DEFAULT NULL::@schema@.idem_omitted, consumer text DEFAULT NULL,
	result jsonb DEFAULT NULL, attempt int DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
	caller pg_catalog.name;
BEGIN
	IF pg_catalog.pg_typeof(message_id) OPERATOR(pg_catalog.=) '@schema@.idem_omitted'::pg_catalog.regtype AND
	   consumer IS NULL AND result IS NULL AND attempt IS NULL THEN
		-- The transaction's only claim is open: a message, or else a stream position.
		IF pg_catalog.current_setting('@ledger@_keys', true) OPERATOR(pg_catalog.<>) '' AND
		   (pg_catalog.current_setting('@ledger@', true) OPERATOR(pg_catalog.<>) '') IS NOT TRUE THEN
			RETURN pg_catalog.set_config('@ledger@', '(1,1,1,0,0,0)', true) IS NOT NULL;
		ELSIF pg_catalog.current_setting('@ledger@', true) OPERATOR(pg_catalog.=) '(1,0,0,0,1,1)' THEN
			RETURN pg_catalog.set_config('@ledger@', '(1,1,0,0,1,0)', true) IS NOT NULL;
		END IF;
	-- That message by its id.  The type must be checked before the cast.
	ELSIF @schema@._idem_is_id_type(pg_catalog.pg_typeof(message_id)) AND result IS NULL AND attempt IS NULL AND
		  (pg_catalog.current_setting('@ledger@', true) OPERATOR(pg_catalog.<>) '') IS NOT TRUE THEN
		-- Whether the caller certainly acts for the consumer.  _idem_acts_for_all() would be planned
		-- again, because the claim has called it under another search_path.
		caller := @schema@._idem_caller();
		IF NOT pg_catalog.has_table_privilege(caller, '@schema@.idem_consumer'::pg_catalog.regclass, 'REFERENCES') AND
		   @schema@._idem_has_application_privileges(caller) THEN
			found := true;
		ELSE
			PERFORM FROM @schema@.idem_consumer c
			WHERE c.name OPERATOR(pg_catalog.=) consumer COLLATE pg_catalog."C"
			  AND pg_catalog.pg_has_role(caller, pg_catalog.to_regrole(pg_catalog.quote_ident(c.owner))::pg_catalog.oid, 'USAGE');
		END IF;
		IF FOUND AND pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off' AND
		   pg_catalog.current_setting('@ledger@_keys', true) OPERATOR(pg_catalog.=)
		   ARRAY['m', consumer, message_id::pg_catalog.text]::pg_catalog.text COLLATE pg_catalog."C" THEN
			RETURN pg_catalog.set_config('@ledger@', '(1,1,1,0,0,0)', true) IS NOT NULL;
		END IF;
	END IF;
	RETURN @schema@._idem_complete(pg_catalog.pg_typeof(message_id), pg_catalog.concat(message_id), message_id IS NULL,
								   consumer, result, attempt);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_release(message_id anycompatible, consumer text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_release');
	id text := @id@;
	r @schema@.idem_record := @schema@._idem_own_claim(c, id);
	ledger @schema@._idem_counts;
	message text;
	hint CONSTANT text := 'Pass the id exactly as it was claimed; some drivers send binary values in an array as hexadecimal text.';
BEGIN
	PERFORM @schema@._idem_discard_unsent(c, r.message_id);
	IF @schema@._idem_remove(r, true) THEN
		RETURN true;
	END IF;
	message := format('message "%s" is not claimed for consumer "%s" in this transaction', id, consumer);
	ledger := @schema@._idem_ledger();
	-- An open claim may be the one that was meant, and would be completed without its work.
	IF ledger.open_messages + ledger.open_positions > 0 THEN
		RAISE no_data_found USING MESSAGE = message, DETAIL = 'Nothing was released.', HINT = hint;
	END IF;
	RAISE WARNING USING MESSAGE = message, DETAIL = 'Nothing was released.', HINT = hint;
	RETURN false;
END $$;
