---- A whole consumer in four calls; see deliveries.shared.sql for how they store a message

-- The same bodies for internal calls, which must not go to a polymorphic function.
CREATE OR REPLACE FUNCTION @schema@._idem_fail_text(
	message_id text, consumer text, reason text, body bytea, headers jsonb, fingerprint bytea, retry bool)
RETURNS bool LANGUAGE plpgsql AS @body_of idem_fail@;

CREATE OR REPLACE FUNCTION @schema@._idem_receive_text(
	message_id text, consumer text, body bytea, headers jsonb, fingerprint bytea, after interval)
RETURNS bool LANGUAGE plpgsql AS @body_of idem_receive@;

CREATE OR REPLACE FUNCTION @schema@._idem_dead_text(message_id text, consumer text, reason text, payload jsonb)
RETURNS bool LANGUAGE plpgsql AS @body_of idem_dead@;

-- Raises the error for a bad option.  With a SQLSTATE of class 22, idem_defer() would park
-- every message for a mistake in the program.  A bare number is read as seconds, so the
-- upper bound of time_limit catches drivers that send milliseconds or nanoseconds.
--
-- Then limits the rest of the transaction.  Only lock_timeout affects the running call.
CREATE OR REPLACE FUNCTION @schema@._idem_apply_options(origin text, time_limit interval, fingerprint text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	setting text;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	IF (origin IN ('new', 'redelivered', 'stored')) IS NOT TRUE THEN
		RAISE syntax_error USING MESSAGE = format('origin must be new, redelivered or stored, not %L', origin);
	ELSIF (fingerprint IN ('bytes', 'json', 'none')) IS NOT TRUE THEN
		RAISE syntax_error USING MESSAGE = format('fingerprint must be bytes, json or none, not %L', fingerprint);
	ELSIF (time_limit > '0' AND time_limit <= '1 hour') IS NOT TRUE THEN
		RAISE syntax_error USING MESSAGE = 'time_limit must be positive and at most 1 hour',
			HINT = 'Pass a string with a unit, such as ''30 s''.';
	END IF;
	FOREACH setting IN ARRAY '{lock_timeout,statement_timeout,idle_in_transaction_session_timeout}'::text[] LOOP
		ignored := set_config(setting, ceil(1000 * extract(epoch FROM
			least(nullif(current_setting(setting)::interval, '0'), time_limit)))::text, true);
	END LOOP;
END $$;

-- A delivery's id as text.  If it is unusable, id is NULL, and unusable has its bytes, if any.
-- The arguments are those of _idem_id(), except that id_type must not be a domain.
CREATE OR REPLACE FUNCTION @schema@._idem_delivered_id(
	id_type regtype, printed text, is_null bool, OUT id text, OUT unusable bytea)
LANGUAGE plpgsql AS $$
BEGIN
	IF is_null THEN
		RETURN;
	ELSIF id_type = 'bytea'::regtype THEN
		BEGIN
			id := convert_from(printed::bytea, 'UTF8');
		EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
			NULL;
		END;
	ELSE
		id := CASE @schema@._idem_base_id_type(id_type) WHEN 'bpchar'::regtype THEN rtrim(printed) ELSE printed END;
	END IF;
	IF @schema@._idem_is_bad_id(id) OR starts_with(id, 'substitute:') THEN
		unusable := CASE WHEN id_type = 'bytea'::regtype THEN printed::bytea
						 ELSE convert_to(id, getdatabaseencoding()) END;
		id := NULL;
	END IF;
END $$;

-- As in the packages, a body that is not JSON is compared by its bytes, and a byte order mark
-- is skipped.  In a SQL_ASCII database, PostgreSQL 15 refuses Unicode escapes as unsupported.
CREATE OR REPLACE FUNCTION @schema@._idem_digest(body bytea, fingerprint text) RETURNS bytea
LANGUAGE plpgsql AS $$
BEGIN
	IF fingerprint = 'json' THEN
		BEGIN
			RETURN @schema@.idem_fingerprint(convert_from(
				substr(body, CASE substr(body, 1, 3) WHEN decode('efbbbf', 'hex') THEN 4 ELSE 1 END), 'UTF8')::jsonb);
		EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
			NULL;
		END;
	END IF;
	RETURN CASE WHEN fingerprint <> 'none' THEN @schema@.idem_fingerprint(body) END;
END $$;

-- Checks the consumer's owner, and calls _idem_store_delivery(), which describes the arguments.
CREATE OR REPLACE FUNCTION @schema@._idem_store_for(
	consumer text, id text, unusable_id bytea, body bytea, headers text, key text,
	delivered bytea, origin text, outcome text, reason text DEFAULT NULL, code text DEFAULT NULL)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer);
	r @schema@.idem_record;
BEGIN
	IF c.consumer_id IS NULL THEN
		c := @schema@._idem_add_consumer(consumer, true);
	END IF;
	IF current_setting('@ledger@_keys', true) <> '' THEN
		r := @schema@._idem_find(c, id);
		IF r.claim_number <= (@schema@._idem_ledger()).completed AND @schema@._idem_completed_here(r) THEN
			outcome := 'processed';
		END IF;
	END IF;
	RETURN @schema@._idem_store_delivery(
		c.consumer_id, consumer, id, unusable_id, body, headers, key, delivered, origin, outcome, reason, code);
END $$;

-- A commit waits for a synchronous standby, and so for the first copy's commit, only if its
-- transaction has written WAL.  The rollback keeps this message out of logical decoding.
CREATE OR REPLACE FUNCTION @schema@._idem_wait_at_commit() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('synchronous_standby_names') <> '' THEN
		BEGIN
			PERFORM pg_logical_emit_message(true, 'idem_inbox', '');
			RAISE SQLSTATE 'ID000';
		EXCEPTION WHEN SQLSTATE 'ID000' THEN
			NULL;
		END;
	END IF;
END $$;

-- While a delivery is unfinished, a parameter has its consumer and id, and a cursor WITH HOLD
-- is open.  COMMIT runs that cursor's query, which calls this function.
CREATE OR REPLACE FUNCTION @schema@._idem_refuse_unfinished_delivery(state text, action text, hint text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	delivery text[] := nullif(current_setting('@ledger@_delivery', true), '');
BEGIN
	RAISE USING ERRCODE = state, HINT = hint,
		MESSAGE = format('cannot %s while a delivery is unfinished', action),
		DETAIL = format('Message "%s" was claimed for consumer "%s" without idem_done() after it.',
						delivery[2], delivery[1]);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_refuse_commit() RETURNS void
LANGUAGE plpgsql @definer@ AS $$
BEGIN
	PERFORM @schema@._idem_refuse_unfinished_delivery(text '2D000', text 'commit',
		text 'Send BEGIN before idem_deliver(), and idem_done() after the handler. Roll back if the handler fails.');
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_deliver(
	message_id anycompatible, consumer text, body bytea, headers text DEFAULT NULL, key text DEFAULT NULL,
	origin text DEFAULT 'new', time_limit interval DEFAULT '1 min', fingerprint text DEFAULT 'bytes')
RETURNS text LANGUAGE plpgsql @definer@ AS $$
DECLARE
	given record;
	id text COLLATE "C";
	unusable_id bytea;
	delivered bytea;
	c @schema@.idem_consumer;
	outcome text;
	answer text;
BEGIN
	PERFORM @schema@._idem_apply_options(origin COLLATE "C", time_limit, fingerprint);
	IF current_setting('@ledger@_delivery', true) <> '' THEN
		PERFORM @schema@._idem_refuse_unfinished_delivery(
			text '55000', text 'deliver a message', text 'Call idem_done() first, or roll back.');
	END IF;
	-- Most ids are plain ASCII and need no decoding.  In others, encode() leaves a backslash.
	IF pg_typeof(message_id) = 'bytea'::regtype THEN
		id := encode(message_id, 'escape');
	ELSIF @schema@._idem_is_id_type(pg_typeof(message_id)) THEN
		id := message_id::text;
	END IF;
	IF @schema@._idem_is_bad_id(id) OR starts_with(id, 'substitute:') OR strpos(id, chr(92)) > 0 THEN
		-- coalesce() turns a domain into its base type.
		given := @schema@._idem_delivered_id(
			pg_typeof(coalesce(message_id, NULL)), concat(message_id) COLLATE "C", message_id IS NULL);
		id := given.id;
		unusable_id := given.unusable;
	END IF;
	IF body IS NULL THEN
		body := '';
	END IF;
	IF origin <> 'stored' AND fingerprint = 'bytes' THEN
		delivered := @schema@.idem_fingerprint(body);		-- the default, without the cost of a call
	ELSIF origin <> 'stored' THEN
		delivered := @schema@._idem_digest(body, fingerprint);
	END IF;

	IF origin = 'new' AND id IS NOT NULL AND (key <> '') IS NOT TRUE THEN
		outcome := @schema@._idem_claim_text(id, consumer, delivered, NULL::interval);
	ELSE
		c := @schema@._idem_get_consumer(consumer, 'idem_deliver');
		IF origin = 'redelivered' OR id IS NULL THEN
			answer := @schema@._idem_store_for(
				consumer, id, unusable_id, body, headers, key, delivered, origin, text 'untried');
		END IF;
		IF answer IS NOT NULL THEN
			NULL;
		ELSIF origin = 'stored' THEN
			IF current_setting('idem.taken', true) = 'yes' THEN
				RAISE WARNING 'idem_take() has not been committed' USING
					DETAIL = 'A message that kills the process would never be parked.',
					HINT = 'Call idem_take() in a transaction of its own.';
			END IF;
			outcome := (@schema@._idem_decide(c, id, NULL::bytea, 'retry')).outcome;
		ELSE
			outcome := (@schema@._idem_decide(c, id, delivered, 'claim', line => @schema@._idem_stored_key(key))).outcome;
		END IF;
	END IF;

	IF outcome = 'claimed' THEN
		answer := set_config('@ledger@_delivery', ARRAY[consumer, id]::text, true);
		EXECUTE 'DECLARE "@ledger@_delivery" NO SCROLL CURSOR WITH HOLD FOR SELECT @schema@._idem_refuse_commit()';
		RETURN outcome;
	ELSIF outcome <> 'duplicate' OR (outcome = 'duplicate' AND origin = 'stored') THEN
		answer := @schema@._idem_store_for(consumer, id, NULL::bytea, body, headers, key, delivered, origin, outcome);
	END IF;
	PERFORM @schema@._idem_wait_at_commit();
	RETURN coalesce(answer, outcome);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_done() RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	delivery text[] := nullif(current_setting('@ledger@_delivery', true), '');
	guard refcursor := '@ledger@_delivery';
	ignored text;
BEGIN
	-- The fast path is that of idem_complete(): one open claim, to which nothing has happened.
	IF delivery IS NOT NULL AND (current_setting('@ledger@', true) <> '') IS NOT TRUE THEN
		ignored := set_config('@ledger@', '(1,1,1,0,0,0)', true);
	-- A join that was planned on an empty inbox would read the whole index.
	ELSIF EXISTS (SELECT FROM @schema@.idem_record r
				  WHERE r.consumer_id = (SELECT consumer_id FROM @schema@.idem_consumer WHERE name = delivery[1] COLLATE "C")
					AND r.message_id = delivery[2] COLLATE "C"
					AND r.claim_number IS NOT NULL AND @schema@._idem_written_here(r.xmin, r.written_at)) THEN
		ignored := @schema@._idem_complete_all(NULL::jsonb, true);
	ELSE
		RAISE invalid_transaction_state USING MESSAGE = 'this transaction holds no unfinished delivery',
			HINT = 'Call idem_done() once, and only if idem_deliver() returned claimed. The handler must not end the transaction.';
	END IF;
	ignored := set_config('@ledger@_delivery', '', true);

	-- Rolling an earlier call back to a savepoint has not reopened the cursor.
	BEGIN
		CLOSE guard;
	EXCEPTION WHEN invalid_cursor_name THEN
		NULL;
	END;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_defer(
	message_id anycompatible, consumer text, body bytea, headers text DEFAULT NULL, key text DEFAULT NULL,
	origin text DEFAULT 'new', reason text DEFAULT NULL, code text DEFAULT NULL, fingerprint text DEFAULT 'bytes')
RETURNS text LANGUAGE plpgsql @definer@ AS $$
DECLARE
	given record;
	delivered bytea;
	answer text;
BEGIN
	PERFORM @schema@._idem_apply_options(origin COLLATE "C", interval '1 min', fingerprint);
	IF current_setting('@ledger@_delivery', true) <> '' THEN
		PERFORM @schema@._idem_refuse_unfinished_delivery(text '55000', text 'defer a message', text 'Roll back first.');
	END IF;
	PERFORM @schema@._idem_get_consumer(consumer, 'idem_defer');
	given := @schema@._idem_delivered_id(
		pg_typeof(coalesce(message_id, NULL)), concat(message_id) COLLATE "C", message_id IS NULL);
	IF body IS NULL THEN
		body := '';
	END IF;
	-- A larger body is parked without a fingerprint, and may be too large to parse.
	IF origin <> 'stored' AND octet_length(body) <= @schema@._idem_max_body_bytes() THEN
		delivered := @schema@._idem_digest(body, fingerprint);
	END IF;
	answer := @schema@._idem_store_for(
		consumer, given.id COLLATE "C", given.unusable, body, headers, key, delivered, origin, text 'failed', reason, code);
	PERFORM @schema@._idem_wait_at_commit();
	RETURN answer;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_take(
	consumer text, time_limit interval DEFAULT '1 min', suspects bool DEFAULT true,
	OUT message_id text, OUT body bytea, OUT headers text, OUT failures int)
RETURNS SETOF record ROWS 1 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer;
BEGIN
	PERFORM @schema@._idem_apply_options(text 'stored', time_limit, text 'none');
	c := @schema@._idem_get_consumer(consumer, 'idem_take');
	RETURN QUERY SELECT * FROM @schema@._idem_take_delivery(c.consumer_id, consumer, time_limit, suspects);
END $$;

-- Any bytes as a key or a reason.  Not for an id, because two ids could become equal.
CREATE OR REPLACE FUNCTION @schema@.idem_text(bytes bytea) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN convert_from(bytes, 'UTF8');
EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
	RETURN encode(bytes, 'escape');
END $$;
