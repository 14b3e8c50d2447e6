---- Storing and taking messages for idem_deliver(), idem_defer() and idem_take()
--
-- Each edition provides _idem_fail_text(), _idem_receive_text() and _idem_dead_text().
-- They are the public functions with an id of type text, and act as the calling role.

-- A key as the packages store it; NULL for none.
CREATE OR REPLACE FUNCTION @private@._idem_stored_key(key text) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
	bytes bytea := convert_to(key,
		CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END);
BEGIN
	IF octet_length(bytes) > 1024 OR octet_length(key) > 1024 THEN
		RETURN 'sha256:' || encode(sha256(bytes), 'hex');
	END IF;
	RETURN CASE WHEN octet_length(key) > 0 THEN key END;
END $$;

-- Doubles the backslashes of the JSON escapes that jsonb would refuse, which keeps them as
-- text: a zero byte, half a surrogate pair, or a character that the database's encoding lacks.
CREATE OR REPLACE FUNCTION @private@._idem_storable_json(given text) RETURNS text
LANGUAGE plpgsql STABLE SET standard_conforming_strings = on AS $$
DECLARE
	pair CONSTANT text := '\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}';
	code text;
	other text;
	pieces text[] := '{}';
BEGIN
	-- The loop is too slow for headers that are too large to store anyway.
	IF getdatabaseencoding() = 'UTF8' OR octet_length(given) > @private@._idem_max_headers_bytes() THEN
		-- The first group skips escaped backslashes and whole pairs.
		RETURN regexp_replace(given, '(\\\\|' || pair || ')|(\\)(u0000|ud[89a-f][0-9a-f]{2})', '\1\2\2\3', 'gi');
	END IF;

	-- Only a conversion can tell whether another encoding has a character.
	FOR code, other IN
		SELECT m[1], m[2] FROM regexp_matches(given, '(' || pair || '|\\u[0-9a-f]{4})|(\\.?|[^\\]+)', 'gi') m
	LOOP
		BEGIN
			PERFORM ('"' || code || '"')::jsonb;
		EXCEPTION WHEN data_exception OR feature_not_supported THEN
			code := replace(code, '\', '\\');
		END;
		pieces := array_append(pieces, coalesce(code, other));
	END LOOP;
	RETURN array_to_string(pieces, '');
END $$;

-- Any text as headers that can be stored, or NULL for none.  What is not a JSON object
-- becomes the header "unparsed".  A publisher must not set the inbox's own headers.
CREATE OR REPLACE FUNCTION @private@._idem_stored_headers(headers text) RETURNS jsonb
LANGUAGE plpgsql STABLE STRICT SET standard_conforming_strings = on AS $$
DECLARE
	given text COLLATE "C" := headers;
	parsed jsonb;
BEGIN
	BEGIN
		-- PHP and Go encode an empty map in these ways.
		IF given IN ('', '[]', 'null') THEN
			RETURN NULL;
		END IF;
		-- Most headers have nothing to repair or to drop.
		IF starts_with(given, '{') AND strpos(given, '\') = 0 AND strpos(given, '$idem_') = 0 THEN
			parsed := nullif(given::jsonb, '{}');
		ELSE
			SELECT jsonb_object_agg(key, value) INTO parsed
			FROM jsonb_each(@private@._idem_storable_json(given)::jsonb)
			WHERE NOT starts_with(key, '$idem_');
		END IF;

		-- 1e100000 is long when printed.  Headers of 1000 bytes are safe to print.
		IF octet_length(given) > 1000 THEN
			IF @private@._idem_long_digits(parsed) > @private@._idem_max_body_bytes() THEN
				RETURN jsonb_build_object('unparsed', given);
			END IF;
		END IF;
		-- Deep nesting could exhaust the stack later.
		IF parsed IS NULL OR
		   NOT jsonb_path_exists(parsed, 'strict $.**{100}') AND
		   octet_length(parsed::text) <= @private@._idem_max_body_bytes() THEN
			RETURN parsed;
		END IF;
	EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
		NULL;
	END;
	RETURN jsonb_build_object('unparsed', given);
END $$;

-- Reports a failed try of a stored message; false if that is no longer open.
CREATE OR REPLACE FUNCTION @private@._idem_report_try(id text, consumer text, reason text, retry bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_fail_text(id, consumer, reason, NULL::bytea,
									 jsonb_build_object('$idem_existing', true), NULL::bytea, retry);
END $$;

-- The answer for a message that has an open letter.
CREATE OR REPLACE FUNCTION @private@._idem_stored_or_parked(c int, id text)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0
	  AND due_at IS NULL AND leased_until IS NULL AND settled_at IS NULL;
	RETURN CASE WHEN FOUND THEN 'parked' ELSE 'stored' END;
END $$;

-- Ends the try of a message that idem_take() has returned.  See _idem_store_delivery().
CREATE OR REPLACE FUNCTION @private@._idem_put_back(
	c int, consumer text, id text, outcome text, failure text, retry bool)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	IF id IS NULL OR outcome = 'processed' THEN
		RETURN 'duplicate';
	ELSIF outcome = 'duplicate' THEN
		-- This is no error, because a take's message can be processed or erased meanwhile.
		IF NOT EXISTS (SELECT FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id) THEN
			RAISE WARNING 'message "%" is not stored for consumer "%"', id, consumer USING
				DETAIL = 'It is treated as a duplicate, so its handler does not run.',
				HINT = 'Pass the origin stored only for a message that idem_take() has returned.';
		END IF;
		RETURN 'duplicate';
	ELSIF outcome = 'failed' THEN
		IF NOT @private@._idem_report_try(id, consumer, failure, retry) THEN
			RETURN 'duplicate';
		END IF;
	ELSE
		-- An earlier message of its key has come back since it was taken.
		PERFORM @private@._idem_postpone(c, id, interval '1 s');
	END IF;
	RETURN @private@._idem_stored_or_parked(c, id);
END $$;

-- Parks a message that is too large for a retry, with its body as the payload.  That can
-- have hundreds of megabytes, and a custom plan would copy it for each use of a parameter.
CREATE OR REPLACE FUNCTION @private@._idem_park_large(id text, consumer text, reason text, body bytea)
RETURNS bool LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	-- As a step of its own, the conversion frees its intermediate copies.
	payload jsonb := @private@._idem_as_payload(body);
BEGIN
	RETURN @private@._idem_dead_text(id, consumer, reason, payload);
END $$;

-- Stores a message that has come from the broker.  See _idem_store_delivery().
CREATE OR REPLACE FUNCTION @private@._idem_store_incoming(
	c int, consumer text, id text, unusable_id bytea, body bytea, headers jsonb, key text,
	delivered bytea, outcome text, failure text, retry bool)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	is_large bool := octet_length(body) > @private@._idem_max_body_bytes() OR
					 @private@._idem_json_bytes(headers) > @private@._idem_max_headers_bytes();
	stored_id text := id;
	explanation text;
	is_open bool;
BEGIN
	IF is_large OR id IS NULL THEN
		IF outcome = 'untried' AND id IS NOT NULL THEN
			RETURN NULL;
		END IF;
		stored_id := 'substitute:' || gen_random_uuid()::text;
		explanation := concat_ws(': ',
			format('id "%s"', coalesce(id, encode(substr(unusable_id, 1, 1100), 'escape'))),
			CASE WHEN id IS NULL THEN 'it is missing or invalid' END,
			CASE WHEN is_large THEN 'the message is too large' END, failure);
		IF is_large THEN
			is_open := @private@._idem_park_large(stored_id, consumer, explanation, body);
		ELSE
			is_open := @private@._idem_fail_text(stored_id, consumer, explanation, body, headers, delivered, false);
		END IF;
	ELSIF failure IS NOT NULL THEN
		is_open := @private@._idem_fail_text(id, consumer, failure, body, headers, delivered, retry);
	ELSE
		-- The delay lets a process store all its redeliveries before one of them kills it again.
		is_open := @private@._idem_receive_text(id, consumer, body, headers, delivered,
			CASE outcome WHEN 'untried' THEN interval '3 s' ELSE interval '0' END);
	END IF;
	IF is_open AND key <> '' THEN
		PERFORM @private@._idem_set_key(c, stored_id, @private@._idem_stored_key(key));
	END IF;

	IF outcome = 'mismatch' THEN
		RETURN 'mismatch';
	ELSIF failure IS NULL THEN
		-- idem_receive() does not say whether it has found other content.
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = stored_id AND fingerprint = delivered AND dismissed_at IS NULL;
		IF FOUND THEN
			RETURN 'mismatch';
		END IF;
	END IF;
	RETURN CASE WHEN is_open THEN @private@._idem_stored_or_parked(c, stored_id) ELSE 'duplicate' END;
END $$;

-- Stores a message that was not processed, and returns the answer of idem_deliver() or
-- idem_defer().  Returns NULL if it is untried and too large to store, and so must be claimed.
-- The library calls this before an update too, so its signature must not change.
--
-- id: NULL if the message has no usable id; unusable_id then has its bytes, if any.
-- delivered: the fingerprint.
-- outcome: that of the claim, or "untried" without a claim, or "failed" for idem_defer().
--   It is "processed" if this transaction has completed a claim of the message, which
--   idem_fail() would take for the failed try.
-- reason, code: the arguments of idem_defer().
CREATE OR REPLACE FUNCTION @private@._idem_store_delivery(
	c int, consumer text, id text, unusable_id bytea, body bytea, headers text, key text,
	delivered bytea, origin text, outcome text, reason text, code text)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	-- NULL if the message has not failed.
	failure text := CASE WHEN outcome = 'failed' THEN coalesce(nullif(reason, ''), 'no reason was given')
						 WHEN outcome NOT IN ('untried', 'processed', 'out_of_order', 'busy') THEN outcome END;
	-- Bad data and limits would fail again.  So would a handler that has ended its
	-- transaction, and each retry would repeat what it wrote afterwards.
	retry bool := (code LIKE ANY ('{22___,54___,25000,2D000}')) IS NOT TRUE;
BEGIN
	IF origin = 'stored' THEN
		RETURN @private@._idem_put_back(c, consumer, id, outcome, failure, retry);
	END IF;
	RETURN @private@._idem_store_incoming(c, consumer, id, unusable_id, body,
		@private@._idem_stored_headers(headers), key, delivered, outcome, failure, retry);
END $$;

-- idem_take().  A replay can make a letter due that no handler may run, because it lacks
-- its body or its own id.  Those are parked again, a limited number in each call.
CREATE OR REPLACE FUNCTION @private@._idem_take_delivery(c int, consumer text, time_limit interval, suspects bool)
RETURNS TABLE (message_id text, body bytea, headers text, failures int) LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	FOR turn IN 1 .. 100 LOOP
		SELECT * INTO letter FROM @private@._idem_take_letters(
			c, 1, @private@._idem_exact(time_limit + '5 s'), suspects::int);
		EXIT WHEN NOT FOUND;
		IF letter.body IS NOT NULL AND NOT starts_with(letter.message_id, 'substitute:') THEN
			-- idem_deliver() warns if it sees this, because a crash would undo the count of tries.
			ignored := set_config('idem.taken', 'yes', true);
			message_id := letter.message_id;
			body := letter.body;
			headers := coalesce(letter.headers::text, '{}');
			failures := letter.failures;
			RETURN NEXT;
			RETURN;
		END IF;
		PERFORM @private@._idem_report_try(letter.message_id, consumer, letter.reason, false);
	END LOOP;
END $$;
