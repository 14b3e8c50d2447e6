-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.14'" to load this file. \quit

-- make joins the files in update/1.14 into this script; see update/assemble.awk.

--
-- A user's function with one of the new names could capture calls, because
-- PostgreSQL prefers an exact argument type.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	conflicts pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	WITH routine AS (
		SELECT p.oid::regprocedure::text AS signature, p.proname, d.objid IS NOT NULL AS member
		FROM pg_extension e
			 JOIN pg_proc p ON p.pronamespace = e.extnamespace
			 LEFT JOIN pg_depend d
			   ON (d.classid, d.objid, d.refobjid, d.deptype) = (p.tableoid, p.oid, e.oid, 'e')
		WHERE e.extname = 'idem_inbox'
	)
	SELECT string_agg(signature, ', ' ORDER BY signature) INTO conflicts
	FROM routine
	WHERE proname = ANY ('{idem_set_min_retention, idem_grant, idem_setup, idem_inbox_private._idem_request_launcher, idem_autostart_worker, idem_inbox_private._idem_lock_min_retention, idem_inbox_private._idem_store_min_retention, idem_inbox_private._idem_describe_retention, idem_inbox_private._idem_database_stamp, idem_inbox_private._idem_note_guards, idem_inbox_private._idem_guard_findings, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.14: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- This update changes no table's definition, and no view that a claim, a delivery or a
-- relay reads.  Their calls can therefore begin on the functions of 1.13, and end on
-- those of 1.14.
--

--
-- Lock the relations in "modes", or else all tables and views, before changing
-- anything.  Other sessions take their locks in no fixed order, so locking one at
-- a time could deadlock, and a claim might be the victim.  Instead, wait (subject
-- to lock_timeout) only while holding nothing.  If another relation is then busy,
-- release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	modes pg_catalog.jsonb := '{"idem_attention": "ACCESS EXCLUSIVE", "idem_generation": "ACCESS EXCLUSIVE", "idem_manifest": "SHARE UPDATE EXCLUSIVE"}';
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole,
					   coalesce(modes ->> c.relname, 'ACCESS EXCLUSIVE') AS mode
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v') AND (modes = '{}' OR modes ? c.relname)
				ORDER BY c.oid <> busy, c.relkind DESC, c.oid
			LOOP
				busy := member.oid;

				-- A holder that is itself waiting may run its deadlock check
				-- at any moment, so do not wait for it even briefly.
				IF holding AND EXISTS (
					SELECT FROM pg_locks held
						 JOIN pg_locks awaited USING (pid)
						 JOIN pg_database db ON db.oid = held.database
					WHERE held.relation = busy AND db.datname = current_database()
					  AND held.granted AND NOT awaited.granted)
				THEN
					RAISE lock_not_available;
				END IF;

				-- LOCK on a view would also lock the catalogs that it reads.
				EXECUTE format(CASE member.relkind
								   WHEN 'v' THEN 'ALTER VIEW %s OWNER TO %s'
								   ELSE 'LOCK TABLE %s IN %3$s MODE'
							   END, member.oid, member.relowner, member.mode);
				holding := true;
				SET LOCAL lock_timeout = '50ms';
			END LOOP;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT holding THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	PERFORM set_config('lock_timeout', timeout, true),
			set_config('search_path', script_path, true);
END
$$;

-- Takes count JSON by its size as text.
--

--
-- The functions and views of schema/shared, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- The size of JSON as text
--
-- A number such as 1e131071 takes 16 bytes in jsonb, and 131 kB as text, which is the only form
-- in which clients and dumps get it.  PostgreSQL cannot cancel the printing, and needs twice the
-- text's size for it.  src/base/json_size.c has the same rules.

-- The digits of a value's long numbers, without printing them; 0 if it is short anyway.
CREATE OR REPLACE FUNCTION @private@._idem_long_digits(value jsonb) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	IF jsonb_typeof(value) = 'string' THEN
		RETURN 0;
	ELSIF @private@._idem_json_bytes(value) <= 1024 THEN
		-- This costs less than the query.
		IF octet_length(value::text) <= 4096 THEN
			RETURN 0;
		END IF;
	END IF;
	RETURN (
		-- A path of any depth could exhaust the stack.
		WITH RECURSIVE layer(part) AS (
			SELECT value UNION ALL SELECT jsonb_path_query(part, 'strict $.**{1000}') FROM layer)
		SELECT coalesce(sum(digits) FILTER (WHERE digits > 32), 0)
		FROM (SELECT jsonb_path_query(part, 'strict $.**{0 to 999} ? (@.type() == "number")')::numeric
			  FROM layer) numbers(number),
			 -- The second int16 of the binary format is the weight, in base 10000.
			 LATERAL (SELECT get_byte(numeric_send(number), 2), get_byte(numeric_send(number), 3)) weight(high, low),
			 LATERAL (SELECT scale(number) + CASE WHEN high < 128 THEN 4 * (256 * high + low) ELSE 0 END) d(digits));
END $$;

-- About the size of a value as a client gets it.  128 bytes cannot print as more than a megabyte.
CREATE OR REPLACE FUNCTION @private@._idem_printed_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE
RETURN @private@._idem_json_bytes(value) +
	CASE WHEN @private@._idem_json_bytes(value) > 128 THEN @private@._idem_long_digits(value) ELSE 0 END;

-- Whether a message of this size is taken only while no smaller one is due.  Printing it can outlast
-- a client's timeout or exceed its limits, and then the same take would fail again and again.
CREATE OR REPLACE FUNCTION @private@._idem_is_huge(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 2 * @private@._idem_max_batch_bytes();

-- Whether a take must park a message of this size.  A row cannot exceed 1 GB, in which a body counts
-- twice.  The error would roll the take back, and so the next take would meet the same message.
CREATE OR REPLACE FUNCTION @private@._idem_is_unreadable(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 1000000000;

CREATE OR REPLACE FUNCTION @private@._idem_unreadable_reason() RETURNS text
LANGUAGE sql IMMUTABLE RETURN 'the numbers in its JSON print as a gigabyte or more, so it cannot be read';

---- Taking letters for a retry

-- Counts a try of each locked letter and schedules the next, so that a crash needs no
-- repair.  A try after retry_until is the last.  lease: NULL for none.
--
-- The fifth leased try in a row is parked in advance, and a report takes that back.
-- The processes of those five are then presumed dead, and no longer pending.
--
-- The letters are given by TID.  For an array of ids, a plan made while the table was
-- small could read all of the consumer's letters.
CREATE OR REPLACE FUNCTION @private@._idem_start_tries(
	letters tid[], moment timestamptz, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	parks_after int := CASE WHEN lease IS NOT NULL THEN 4 END;
BEGIN
	UPDATE @private@.idem_letter
	SET failures = failures + 1, last_at = moment,
		delay = @private@._idem_next_delay(schedule, delay),
		retry_until = coalesce(retry_until, moment + schedule.give_up_after),
		due_at = CASE WHEN retry_until <= moment OR unreported >= parks_after THEN NULL
					  ELSE moment + greatest(lease, @private@._idem_jitter(
						  @private@._idem_next_delay(schedule, delay), delay IS NULL)) END,
		leased_until = moment + lease,
		unreported = CASE WHEN lease IS NOT NULL THEN coalesce(unreported, 0) + 1 END,
		pending = CASE WHEN unreported >= parks_after THEN 0 ELSE coalesce(pending, 0) + 1 END,
		-- While an earlier try is pending, it has failed or may yet claim older content.
		received = CASE WHEN pending > 0 THEN NULL ELSE received END,
		stale = CASE WHEN pending > 0 THEN stale END,
		offered = CASE WHEN pending > 0 AND stale THEN offered ELSE fingerprint END
	WHERE ctid = ANY (letters);
END $$;

-- Parks a locked letter that no take could return.
CREATE OR REPLACE FUNCTION @private@._idem_park_unreadable(letter tid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter
	SET reason = @private@._idem_unreadable_reason(), cause = @private@._idem_cause(@private@._idem_unreadable_reason()),
		received = NULL, delay = NULL, due_at = NULL, leased_until = NULL, unreported = NULL
	WHERE ctid = letter;
END $$;

-- Whether any of the first due letters is not huge.
CREATE OR REPLACE FUNCTION @private@._idem_has_smaller_letter(c int, moment timestamptz, among bigint)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (
		SELECT FROM (SELECT headers, payload FROM @private@.idem_letter
					 WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL AND held IS NOT TRUE
					 ORDER BY due_at, first_at LIMIT among) due
		WHERE NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers) + @private@._idem_printed_bytes(payload)));
END $$;

-- Takes due letters, as many as have 16 MB together but at least one.  It waits for no letter.
--
-- They come in the order in which they were first stored.  Jitter shuffles their due times,
-- and no index can serve both orders.  So this sorts only the 100 that have been due longest,
-- in addition to those wanted.  A replay gives all its letters the same due time, and the
-- index keeps those in order however many they are.
--
-- Old letters that keep failing could then starve a newer one.  So a letter that became
-- due more than the longest delay after another does not overtake it.
--
-- Left to itself, PostgreSQL would plan the queries with a limit or an array on every call.
CREATE OR REPLACE FUNCTION @private@._idem_take_letters(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan @index_order@ AS $$
DECLARE
	moment timestamptz;
	schedule @private@.idem_consumer;
	letter record;
	candidates refcursor;
	earliest timestamptz;
	overtakes_until timestamptz;
	only_reported bool;
	has_taken bool := false;
	has_skipped bool := false;
	has_smaller bool;
	started timestamptz;
	taken tid[];
	size bigint;
	bytes bigint := 0;
BEGIN
	IF how_many IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'how_many must not be null',
			HINT = 'Omit it for the default.';
	ELSIF how_many <= 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'how_many must be positive',
			HINT = 'Omit it for the default.';
	END IF;
	-- Most takes need neither call.  The orders are theirs, and choose the indexes.
	IF (SELECT true FROM @private@.idem_wakeup WHERE consumer_id = c ORDER BY vacant DESC, noted_at DESC LIMIT 1) OR
	   (SELECT true FROM @private@.idem_quarantine WHERE consumer_id = c AND fingerprint = '' ORDER BY last_at LIMIT 1) THEN
		PERFORM @private@._idem_adopt_some_letters(c, 100);
		PERFORM @private@._idem_wake_lines(c, how_many + bigint '100');
	END IF;
	moment := clock_timestamp();

	-- After a crash, unreported letters may fill the list of due ones.  If they exceed
	-- max_unreported, a second round looks behind them.
	FOREACH only_reported IN ARRAY ARRAY[false, true] LOOP
		SELECT due_at INTO earliest FROM @private@.idem_letter
		WHERE consumer_id = c AND due_at <= moment AND settled_at IS NULL
		  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
		ORDER BY due_at LIMIT 1;
		EXIT WHEN NOT FOUND;
		schedule := @private@._idem_schedule(c);
		overtakes_until := earliest + schedule.longest_delay;

		-- Each FETCH locks one letter.  A FOR loop would read ahead, and lock too many.
		OPEN candidates NO SCROLL FOR
		SELECT locked.* FROM (
			SELECT * FROM (
				SELECT due_at > overtakes_until AS is_late, first_at, w.message_id AS id FROM @private@.idem_letter w
				WHERE consumer_id = c AND due_at BETWEEN earliest AND moment AND settled_at IS NULL
				  AND held IS NOT TRUE AND (NOT only_reported OR leased_until IS NULL)
				ORDER BY due_at, first_at LIMIT how_many + bigint '100') oldest
			ORDER BY is_late, first_at) due, LATERAL (
			SELECT l.ctid AS location, l.message_id, l.due_at, l.settled_at, l.held, l.leased_until,
				   l.retry_until, l.failures, l.reason, l.body, l.headers, l.payload
			FROM @private@.idem_letter l
			WHERE l.consumer_id = c AND l.message_id = due.id AND l.superseded = 0
			FOR UPDATE SKIP LOCKED) locked;
		taken := '{}';
		started := clock_timestamp();	-- after any wait for the table
		WHILE cardinality(taken) < how_many LOOP
			FETCH candidates INTO letter;
			EXIT WHEN NOT FOUND;
			-- Another process may have been faster.
			CONTINUE WHEN (letter.due_at <= moment AND letter.settled_at IS NULL) IS NOT TRUE OR letter.held;

			was_reported := letter.leased_until IS NULL;
			IF NOT was_reported AND max_unreported = 0 THEN
				has_skipped := true;
				CONTINUE;
			END IF;
			size := @private@._idem_json_bytes(letter.headers) + @private@._idem_json_bytes(letter.payload);
			-- Smaller JSON prints as a megabyte at most.
			IF size > 128 THEN
				size := @private@._idem_printed_bytes(letter.headers) + @private@._idem_printed_bytes(letter.payload);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_park_unreadable(letter.location);
					CONTINUE;
				ELSIF @private@._idem_is_huge(size) THEN
					has_smaller := coalesce(has_smaller, @private@._idem_has_smaller_letter(c, moment, how_many + bigint '100'));
					CONTINUE WHEN has_smaller;
				END IF;
			END IF;
			bytes := bytes + size + coalesce(octet_length(letter.body), 0);
			EXIT WHEN has_taken AND bytes > @private@._idem_max_batch_bytes();

			IF NOT was_reported THEN
				max_unreported := max_unreported - 1;
				UPDATE @private@.idem_letter stored SET (reason, cause) = (
					SELECT l.error, l.cause FROM @private@._idem_letters l
					WHERE l.consumer_id = c AND l.message_id = letter.message_id AND l.superseded = 0)
				WHERE stored.ctid = letter.location
				RETURNING stored.ctid, stored.reason INTO letter.location, letter.reason;
			END IF;

			has_taken := true;
			taken := taken || letter.location;
			is_last := (letter.retry_until <= started) IS TRUE;
			message_id := letter.message_id;
			body := letter.body;
			headers := letter.headers;
			payload := letter.payload;
			failures := letter.failures;
			reason := letter.reason;
			RETURN NEXT;
		END LOOP;
		CLOSE candidates;

		PERFORM @private@._idem_start_tries(taken, started, schedule, lease);
		how_many := how_many - cardinality(taken);
		EXIT WHEN how_many = 0 OR bytes > @private@._idem_max_batch_bytes() OR NOT has_skipped;
	END LOOP;
END $$;

-- idem_retry_next()
CREATE OR REPLACE FUNCTION @private@._idem_retry_next(c int, how_many int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int, reason text)
LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT t.message_id, t.body, t.headers, t.payload, t.failures, t.reason
	FROM @private@._idem_take_letters(c, how_many, NULL::interval, NULL::int) t;
END $$;

-- idem_retry_take()
CREATE OR REPLACE FUNCTION @private@._idem_retry_take(
	c int, how_many int, lease interval, max_unreported int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int,
			   reason text, is_last bool, was_reported bool)
LANGUAGE plpgsql AS $$
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null',
			HINT = 'Omit it for the default.';
	ELSIF lease < '0' OR max_unreported < 0 THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease and max_unreported must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	RETURN QUERY SELECT * FROM @private@._idem_take_letters(
		c, how_many, @private@._idem_exact(lease), max_unreported);
END $$;

-- idem_postpone().  Its caller is alive, so it also reports a leased try.
CREATE OR REPLACE FUNCTION @private@._idem_postpone(c int, id text, wait interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
	has_next_try bool;
BEGIN
	IF wait IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'delay must not be null';
	ELSIF wait < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'delay must not be negative',
			HINT = 'Pass ''0'' to make the letter due now.';
	END IF;
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF letter.due_at IS NULL AND letter.leased_until IS NULL THEN
		RETURN false;
	END IF;

	has_next_try := letter.due_at IS NOT NULL OR letter.last_at < letter.retry_until;
	UPDATE @private@.idem_letter
	SET due_at = CASE WHEN has_next_try THEN clock_timestamp() + @private@._idem_exact(wait) END,
		pending = greatest(pending - (leased_until IS NOT NULL)::int, 0),
		leased_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN has_next_try;
END $$;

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
		-- Some drivers send JSON as bytea if the program holds it as bytes.
		IF starts_with(given, '\x') THEN
			given := convert_from(given::bytea, 'UTF8');
		END IF;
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

---- The order of unsent messages
--
-- The messages of an ordering key form a queue and leave it in order.  Without a key, those
-- of a stream do, or else those of a claim.
--
-- A message that is taken or parked blocks those behind it.  A sweeper that meets such a
-- message marks it as held, so that later sweeps do not read it again:
--
--     a1  taken, due again in a minute   blocks a2 and a3
--     a2  held                           deleting a1 wakes it
--     a3  new                            the next sweep holds it too
--     b1  new                            the next sweep takes it
--
-- A wake-up is lost if the message is locked, or if the snapshot predates the hold.  So the last
-- held message of a queue is its timer: at its due_at, a take rechecks whether the first one
-- still blocks.  The others have a due_at of infinity, and are not written while they wait.
--
-- A take has such a lock mostly when a timer has just started: it has rechecked the queue, or its
-- FOR UPDATE has met a message that another take has held since its snapshot.  So every take
-- also looks at the queues of the latest timers, without waiting for them to run out.
--
-- Versions 1.4 to 1.6 made a timer of every held message.  Version 1.3 left "held" NULL,
-- and only set due_at to infinity.

-- The first messages of a key, or else of a stream, or else of a claim.  how_many: NULL for all.
-- The planner inlines this, and its callers disable sorting so that each branch uses its own index.
CREATE OR REPLACE FUNCTION @private@._idem_queue(
	c int, of_key text, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox LANGUAGE sql STABLE AS $$
	-- Taking a message sets its place to 0, so that it stays first whatever commits later.
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_key IS NOT NULL AND consumer_id = c AND ordering_key = of_key
	 ORDER BY place LIMIT how_many)
	UNION ALL
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_stream IS NOT NULL AND consumer_id = c AND stream = of_stream
	 ORDER BY stream_position, stored_at LIMIT how_many)
	UNION ALL
	-- With "=", idem_outbox_age would have the right order too.  The planner may choose
	-- it while the table is empty, and would then read all of the consumer's messages.
	(SELECT * FROM @private@.idem_outbox
	 WHERE of_key IS NULL AND of_stream IS NULL
	   AND message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL
	 ORDER BY message_id, stored_at LIMIT how_many)
$$;

-- The same, for any caller.
CREATE OR REPLACE FUNCTION @private@._idem_front(
	c int, of_key text, of_stream text, of_claim text, how_many int)
RETURNS SETOF @private@.idem_outbox
LANGUAGE plpgsql STABLE @index_order@ SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_queue(c, of_key, of_stream, of_claim, how_many);
END $$;

-- All messages of a claim, in whichever queues they are.
CREATE OR REPLACE FUNCTION @private@._idem_sent_under(c int, claim text)
RETURNS SETOF @private@.idem_outbox LANGUAGE plpgsql STABLE @index_order@ AS $$
BEGIN
	RETURN QUERY SELECT * FROM @private@.idem_outbox
	WHERE message_id BETWEEN claim AND claim AND consumer_id = c ORDER BY message_id, stored_at;
END $$;

-- A take locks a key before it looks for the first message.  Otherwise two takes could lease one
-- each, if a lower place commits between their snapshots.  Keys share 1024 locks, so that a
-- large take cannot fill the lock table; a collision only leaves a message to the next take.
CREATE OR REPLACE FUNCTION @private@._idem_try_lock_key(c int, key text) RETURNS bool LANGUAGE sql
RETURN key IS NULL OR
	pg_try_advisory_xact_lock(hashtext('idem_outbox') # c, hashtext(key COLLATE "C") & 1023);

-- For idem_unsent_next(): whether a keyed message is first, and nobody has it.
CREATE OR REPLACE FUNCTION @private@._idem_leads_key(c int, key text, message uuid)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT @private@._idem_try_lock_key(c, key) THEN
		RETURN false;
	END IF;
	RETURN EXISTS (SELECT FROM @private@._idem_front(c, key, NULL::text, NULL::text, 1)
				   WHERE id = message AND (leased_until > clock_timestamp()) IS NOT TRUE);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_is_held(held bool, due_at timestamptz, parked bool)
RETURNS bool LANGUAGE sql IMMUTABLE
RETURN (held OR due_at = 'infinity' AND parked IS NULL) IS TRUE;

-- The id of a queue's first message; with only_held, NULL unless that is held.  A relay asks twice
-- for each message, and this costs half as much as _idem_queue().  The planner inlines it too.
CREATE OR REPLACE FUNCTION @private@._idem_first(
	c int, of_key text, of_stream text, of_claim text, max_place bigint, only_held bool)
RETURNS TABLE (id uuid) LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN of_key IS NOT NULL THEN (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE consumer_id = c AND ordering_key = of_key AND place <= max_place ORDER BY place LIMIT 1
	) WHEN of_stream IS NOT NULL THEN (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream ORDER BY stream_position, stored_at LIMIT 1
	) ELSE (
		SELECT CASE WHEN held OR NOT only_held THEN id END FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL
		ORDER BY message_id, stored_at LIMIT 1
	) END
	OFFSET 0		-- or each use of the result would repeat the lookup
$$;

-- The id of a queue's last held message.  The planner inlines this.
CREATE OR REPLACE FUNCTION @private@._idem_last_held(c int, of_key text, of_stream text, of_claim text)
RETURNS TABLE (id uuid) LANGUAGE sql STABLE AS $$
	SELECT CASE WHEN of_key IS NOT NULL THEN (
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND ordering_key = of_key AND held ORDER BY place DESC LIMIT 1
	) WHEN of_stream IS NOT NULL THEN (
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND stream = of_stream AND held
		ORDER BY stream_position DESC, stored_at DESC LIMIT 1
	) ELSE (
		SELECT id FROM @private@.idem_outbox
		WHERE message_id BETWEEN of_claim AND of_claim AND consumer_id = c AND ordering_key IS NULL AND held
		ORDER BY message_id DESC, stored_at DESC LIMIT 1
	) END
$$;

CREATE OR REPLACE FUNCTION @private@._idem_blocks(message @private@.idem_outbox)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_is_held(message.held, message.due_at, message.parked) THEN
		RETURN false;
	END IF;
	RETURN (message.due_at > clock_timestamp()) IS TRUE;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_outgoing_bytes(body bytea, headers jsonb)
RETURNS bigint LANGUAGE sql STABLE
RETURN coalesce(octet_length(body), 0) + @private@._idem_printed_bytes(headers);

CREATE OR REPLACE FUNCTION @private@._idem_next_recheck() RETURNS timestamptz LANGUAGE sql
RETURN clock_timestamp() + interval '10 minutes';

-- Holds locked messages, and makes a timer of the last one of each queue.
CREATE OR REPLACE FUNCTION @private@._idem_hold_messages(messages tid[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	timers tid[] := ARRAY(
		SELECT DISTINCT ON (ordering_key, stream, coalesce(ordering_key, stream, message_id::text)) ctid
		FROM @private@.idem_outbox WHERE ctid = ANY (messages)
		ORDER BY ordering_key, stream, coalesce(ordering_key, stream, message_id::text),
				 place DESC, stream_position DESC, stored_at DESC);
BEGIN
	UPDATE @private@.idem_outbox SET held = true, due_at = @private@._idem_next_recheck()
	WHERE ctid = ANY (timers);
	-- The timers have new TIDs now, so this finds only the others.
	UPDATE @private@.idem_outbox SET held = true, due_at = 'infinity' WHERE ctid = ANY (messages);
END $$;

-- Of locked messages whose queues another transaction is using, those that can be held.
-- That transaction may be deleting the first message, and would not see a hold.  So the
-- earliest one of each queue stays due, and the others wait for it:
--
--     a1  locked by another transaction
--     a2  stays due                       every take reads it again
--     a3  can be held                     deleting a2 wakes it
CREATE OR REPLACE FUNCTION @private@._idem_spare_earliest(messages tid[], older_than interval)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	spared tid[] := ARRAY(
		SELECT DISTINCT ON (ordering_key, stream, coalesce(ordering_key, stream, message_id::text)) ctid
		FROM @private@.idem_outbox WHERE ctid = ANY (messages)
		ORDER BY ordering_key, stream, coalesce(ordering_key, stream, message_id::text),
				 place, stream_position, stored_at);
BEGIN
	-- Deleting a message without a due_at would wake nobody.  With IS NULL,
	-- the planner could scan all of idem_outbox_new instead of the TIDs.
	UPDATE @private@.idem_outbox SET due_at = stored_at + older_than
	WHERE ctid = ANY (spared) AND num_nulls(due_at) = 1;
	RETURN ARRAY(SELECT unnest(messages) EXCEPT SELECT unnest(spared));
END $$;

-- Starts the timer of a queue, and returns its id.  NULL if that message is in use, or none is held.
CREATE OR REPLACE FUNCTION @private@._idem_start_timer(c int, of_key text, of_stream text, of_claim text)
RETURNS uuid LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	timer uuid := (SELECT id FROM @private@._idem_last_held(c, of_key, of_stream, of_claim));
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = timer AND held FOR UPDATE SKIP LOCKED;
	IF NOT FOUND THEN
		RETURN NULL;
	END IF;
	UPDATE @private@.idem_outbox SET due_at = @private@._idem_next_recheck() WHERE id = timer;
	RETURN timer;
END $$;

-- Makes held messages due.  Skipping those in use rules out deadlocks with other deletions.
-- by_age: they go before newer messages, so that a queue moves while a backlog is being held.
CREATE OR REPLACE FUNCTION @private@._idem_unhold(ids uuid[], by_age bool)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox
	SET held = NULL, due_at = least(clock_timestamp(), CASE WHEN by_age THEN stored_at END)
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (ids) AND @private@._idem_is_held(held, due_at, parked)
		FOR UPDATE SKIP LOCKED));
END $$;

-- Wakes the fronts of queues after deletions.  It does not ask whether a queue is
-- still blocked: if two transactions delete a1 and a2 at once, each sees the other's.
--
-- The arrays have an element for each deleted message.  were_leased: by a relay, which will take
-- only the next of each queue, whereas a sweeper takes many.
CREATE OR REPLACE FUNCTION @private@._idem_wake_queues(
	consumers int[], keys text[], streams text[], claims text[], were_leased bool)
RETURNS void LANGUAGE plpgsql @index_order@ SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	deletions int := cardinality(consumers);
	waiting text[];
	ids uuid[];
BEGIN
	IF were_leased THEN
		-- Usually few messages are held, and listing their queues spares most of the lookups.
		waiting := ARRAY(
			SELECT coalesce(ordering_key, stream, message_id::text)
			FROM (SELECT DISTINCT unnest(consumers)) senders(c), LATERAL (
				SELECT * FROM @private@.idem_outbox
				WHERE consumer_id = c AND parked IS NULL AND held AND due_at IS NOT NULL
				ORDER BY due_at DESC LIMIT deletions) m);
		IF waiting = '{}' THEN
			RETURN;
		END IF;
		SELECT array_agg(f.id) INTO ids
		FROM unnest(consumers, keys, streams, claims) deleted(c, key, stream, claim),
			 @private@._idem_first(c, key, stream, claim, 9223372036854775807, true) f
		WHERE f.id IS NOT NULL AND (
			cardinality(waiting) >= deletions OR coalesce(key, stream, claim) IN (SELECT unnest(waiting)));
	ELSE
		SELECT array_agg(m.id) INTO ids
		FROM (SELECT DISTINCT c, key, stream, CASE WHEN key IS NULL AND stream IS NULL THEN claim END AS claim
			  FROM unnest(consumers, keys, streams, claims) deleted(c, key, stream, claim)) q,
			 @private@._idem_queue(q.c, q.key, q.stream, q.claim, CASE WHEN q.key IS NULL THEN 100 ELSE 1 END) m
		WHERE @private@._idem_is_held(m.held, m.due_at, m.parked);
	END IF;
	IF ids IS NOT NULL THEN
		BEGIN
			PERFORM @private@._idem_unhold(ids, were_leased);
		EXCEPTION WHEN serialization_failure THEN
			-- Losing the wake-up only delays a message; losing the deletion repeats one.
			NULL;
		END;
	END IF;
END $$;

-- The messages that are held although they are first, in the queues of the latest timers.
-- It must lock nothing, or it would cause the losses that it looks for.  earliest: the due_at
-- of the first timer, which saves reading the dead index entries before it.
CREATE OR REPLACE FUNCTION @private@._idem_missed_wake_ups(c int, earliest timestamptz)
RETURNS uuid[] LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	RETURN ARRAY(
		SELECT f.id
		FROM (SELECT DISTINCT key, stream, CASE WHEN key IS NULL AND stream IS NULL THEN claim END AS claim
			  FROM (SELECT ordering_key, stream, message_id::text FROM @private@.idem_outbox
					WHERE consumer_id = c AND parked IS NULL AND held AND due_at >= earliest AND due_at < 'infinity'
					ORDER BY due_at DESC LIMIT 20) timer(key, stream, claim)) q,
			 @private@._idem_first(c, key, stream, claim, 9223372036854775807, true) f
		WHERE f.id IS NOT NULL);
END $$;

-- Rechecks the queues of up to 100 timers that have run out, and wakes the front of each that is
-- no longer blocked.  A queue that was held in several steps has several timers, and keeps the last:
--
--     a1  parked
--     a2  held, its timer has run out     due_at becomes infinity
--     a3  held until infinity             not even read
--     a4  held, the last                  its timer starts again
CREATE OR REPLACE FUNCTION @private@._idem_wake_overdue(c int)
RETURNS void LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	earliest timestamptz;
	queue record;
	first @private@.idem_outbox;
	timer uuid;
	to_wake uuid[];
BEGIN
	-- Version 1.3's messages are all woken, and the take holds them again.
	SELECT ARRAY(SELECT id FROM @private@.idem_outbox
				 WHERE consumer_id = c AND parked IS NULL AND held IS NULL AND due_at >= 'infinity'
				 ORDER BY held, due_at LIMIT 100),
		   (SELECT due_at FROM @private@.idem_outbox
			WHERE consumer_id = c AND parked IS NULL AND held AND due_at < 'infinity'
			ORDER BY due_at LIMIT 1)
	INTO to_wake, earliest;
	IF earliest IS NOT NULL THEN
		to_wake := to_wake || @private@._idem_missed_wake_ups(c, earliest);
	END IF;
	IF to_wake = '{}' AND (earliest <= moment) IS NOT TRUE THEN
		RETURN;
	END IF;

	FOR queue IN
		SELECT ordering_key AS key, stream, min(message_id) AS claim, array_agg(id) AS timers
		FROM (SELECT id, ordering_key, stream, message_id::text FROM @private@.idem_outbox
			  WHERE consumer_id = c AND parked IS NULL AND held AND due_at BETWEEN earliest AND moment
			  ORDER BY due_at LIMIT 100 FOR UPDATE SKIP LOCKED) overdue
		GROUP BY ordering_key, stream, coalesce(ordering_key, stream, message_id)
	LOOP
		SELECT * INTO first FROM @private@._idem_front(c, queue.key, queue.stream, queue.claim, 1);
		IF NOT @private@._idem_blocks(first) THEN
			-- A sweeper takes many of a queue at once, unless that has a key.
			to_wake := to_wake || ARRAY(
				SELECT id FROM @private@._idem_front(
					c, queue.key, queue.stream, queue.claim, CASE WHEN queue.key IS NULL THEN 100 ELSE 1 END)
				WHERE held);
		END IF;
		timer := @private@._idem_start_timer(c, queue.key, queue.stream, queue.claim);
		UPDATE @private@.idem_outbox
		SET due_at = CASE WHEN timer IS NULL THEN @private@._idem_next_recheck() ELSE 'infinity' END
		WHERE id = ANY (array_remove(queue.timers, timer));
	END LOOP;

	PERFORM @private@._idem_unhold(to_wake, false);
END $$;

-- idem_unsent_ready(): a claim's messages, after those of its stream's earlier positions.
CREATE OR REPLACE FUNCTION @private@._idem_ready(c int, claim text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
	part text[] := regexp_match(claim COLLATE "C", '^(.+)@([0-9]{1,19})$');
	m @private@.idem_outbox;
	earlier int := 0;
	size bigint;
	bytes bigint := 0;
BEGIN
	IF part IS NOT NULL THEN
		FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, part[1], NULL::text, 101) LOOP
			EXIT WHEN m.stream_position >= part[2]::numeric;
			size := @private@._idem_outgoing_bytes(m.body, m.headers);
			IF @private@._idem_blocks(m) OR earlier = 100 OR bytes > @private@._idem_max_batch_bytes() OR
			   @private@._idem_is_unreadable(size) THEN
				RETURN;
			END IF;
			RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
			earlier := earlier + 1;
			bytes := bytes + size;
		END LOOP;
	END IF;

	-- A redelivery retries the claim's own messages, but after a minute it leaves them to
	-- a sweeper that has taken them.  Otherwise one that cannot be published would keep
	-- the incoming message from being acknowledged.  One that a relay has leased stays with the relays.
	FOR m IN SELECT * FROM @private@._idem_front(c, NULL::text, NULL::text, claim, NULL::int) LOOP
		EXIT WHEN m.parked OR (m.leased_until IS NOT NULL AND m.tries IS NOT NULL);
		-- Another handler has renewed try 0, or has reported a time for the next try.
		EXIT WHEN m.leased_until IS NOT NULL AND m.delay IS NULL AND @private@._idem_blocks(m);
		EXIT WHEN @private@._idem_blocks(m) AND m.stored_at <= clock_timestamp() - interval '1 min';
		RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text, m.stored_at;
	END LOOP;
END $$;

---- Sweeping

-- Counts a try of a locked message and schedules the next.  Only the first of a queue is
-- sure to be tried, so only its schedule advances, and only it can be parked.
CREATE OR REPLACE FUNCTION @private@._idem_start_publish(
	m @private@.idem_outbox, is_first bool, schedule @private@.idem_consumer, lease interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	next_delay interval := @private@._idem_next_delay(schedule, m.delay);
BEGIN
	m.due_at := moment + greatest(@private@._idem_jitter(next_delay, m.delay IS NULL), lease);
	IF is_first THEN
		IF m.retry_until <= moment THEN
			m.parked := true;
			m.due_at := 'infinity';
		END IF;
		m.delay := next_delay;
		m.retry_until := coalesce(m.retry_until, moment + schedule.give_up_after);
	END IF;
	UPDATE @private@.idem_outbox
	SET failures = coalesce(failures, 0) + 1, tries = coalesce(tries, 0) + 1, taken = true, held = NULL,
		place = CASE WHEN ordering_key IS NOT NULL THEN 0 END,
		leased_until = CASE WHEN ordering_key IS NOT NULL THEN moment + lease END,
		due_at = m.due_at, parked = m.parked, delay = m.delay, retry_until = m.retry_until
	WHERE id = m.id;
END $$;

-- idem_unsent_take().  It waits for no message.
--
-- A round groups some due messages by queue.  From the front of each queue it takes as
-- many as the queue had among them; if it meets one that blocks, it holds the rest.  If
-- a round takes nothing, because it held messages back or was full of queues that other
-- transactions are using, there is another and larger one.
--
-- Of an ordering key it takes only the first.  It returns the key as that message's stream,
-- so that a sweeper does not skip it after a failure of another message of its claim.
CREATE OR REPLACE FUNCTION @private@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text,
			   stored_at timestamptz, failures int, stream text)
LANGUAGE plpgsql AS $$
DECLARE
	started timestamptz := clock_timestamp();
	deadline timestamptz :=
		@private@._idem_begin_take(how_many, older_than, lease, max_bytes, interval '1 second');
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	stored_before timestamptz;
	round_size int := how_many;
	due tid[];
	to_hold tid[];
	has_held bool;
	is_in_use bool;
	in_use int;
	queue record;
	is_first bool;
	is_behind bool;
	is_blocked bool;
	has_passed_huge bool := false;
	takes_huge bool := false;
	m @private@.idem_outbox;
	returned int := 0;
	size bigint;
	bytes bigint := 0;
BEGIN
	older_than := @private@._idem_exact(older_than);
	stored_before := started - older_than;
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	LOOP
		has_held := false;
		in_use := 0;
		due := @private@._idem_due_by_age(c, round_size, stored_before, '{}'::text[], true);
		FOR queue IN
			SELECT o.ordering_key AS key, o.stream, min(o.message_id::text) AS claim, array_agg(o.id) AS due
			FROM unnest(due) WITH ORDINALITY d(tid, n) JOIN @private@.idem_outbox o ON o.ctid = d.tid
			GROUP BY o.ordering_key, o.stream, coalesce(o.ordering_key, o.stream, o.message_id::text)
			ORDER BY min(d.n)
		LOOP
			is_in_use := NOT @private@._idem_try_lock_key(c, queue.key);
			is_blocked := false;
			is_first := true;
			FOR id IN SELECT f.id FROM @private@._idem_front(
				c, queue.key, queue.stream, queue.claim, least(cardinality(queue.due), how_many)) f
			LOOP
				EXIT WHEN is_in_use;
				-- The lock keeps a blocking message from being deleted before the hold commits.
				SELECT * INTO m FROM @private@.idem_outbox o
				WHERE o.id = _idem_take.id FOR UPDATE SKIP LOCKED;
				is_in_use := NOT FOUND;
				EXIT WHEN is_in_use;
				is_behind := queue.key IS NOT NULL AND NOT is_first;
				IF NOT is_behind THEN
					queue.due := array_remove(queue.due, m.id);
				END IF;
				is_blocked := is_behind OR @private@._idem_blocks(m);
				EXIT WHEN is_blocked;

				size := @private@._idem_outgoing_bytes(m.body, m.headers);
				IF @private@._idem_is_unreadable(size) THEN
					PERFORM @private@._idem_unsent_fail(c, m.id, @private@._idem_unreadable_reason(), false);
					is_blocked := true;
					has_held := true;	-- so that another round looks for other messages
					EXIT;
				ELSIF NOT takes_huge AND @private@._idem_is_huge(size - coalesce(octet_length(m.body), 0)) THEN
					has_passed_huge := true;
					is_in_use := true;	-- so that it is passed over in the same way
					EXIT;
				END IF;
				bytes := bytes + size;
				IF returned > 0 AND bytes > max_bytes THEN
					RETURN;
				END IF;
				PERFORM @private@._idem_start_publish(m, is_first, schedule, lease);
				RETURN QUERY SELECT m.id, m.destination, m.body, m.headers, m.message_id::text,
									m.stored_at, coalesce(m.failures, 0), coalesce(m.ordering_key, m.stream);
				is_first := false;
				returned := returned + 1;
				IF returned = how_many THEN
					RETURN;
				END IF;
			END LOOP;

			-- The messages of a queue that is in use are held only if they may be hiding others.
			IF is_blocked OR (is_in_use AND cardinality(due) >= how_many) THEN
				to_hold := ARRAY(SELECT o.ctid FROM @private@.idem_outbox o WHERE o.id = ANY (queue.due));
				IF is_in_use THEN
					in_use := in_use + 1;
					to_hold := @private@._idem_spare_earliest(to_hold, older_than);
				END IF;
				IF to_hold <> '{}' THEN
					PERFORM @private@._idem_hold_messages(to_hold);
					has_held := true;
				END IF;
			END IF;
			IF has_held AND clock_timestamp() > deadline THEN
				RETURN;
			END IF;
		END LOOP;
		EXIT WHEN returned > 0;
		IF NOT has_held AND (in_use = 0 OR cardinality(due) < round_size) THEN
			EXIT WHEN takes_huge OR NOT has_passed_huge;
			takes_huge := true;
		END IF;
		round_size := greatest(how_many, 1000, 2 * in_use);
	END LOOP;
END $$;

-- idem_unsent_fail().  A try is counted when the message is taken, or else here.
CREATE OR REPLACE FUNCTION @private@._idem_unsent_fail(c int, failed uuid, reason text, retry bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	m @private@.idem_outbox;
BEGIN
	IF num_nulls(failed, reason, retry) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'id, reason and retry must not be null',
			HINT = 'Pass the message''s id and the publisher''s error.';
	END IF;
	SELECT * INTO m FROM @private@.idem_outbox WHERE id = failed FOR UPDATE;
	IF (m.consumer_id = c) IS NOT TRUE THEN
		RETURN false;
	END IF;

	IF NOT retry OR (m.taken IS NULL AND m.retry_until <= clock_timestamp()) THEN
		m.parked := true;
		m.held := NULL;
		m.due_at := 'infinity';
	END IF;
	UPDATE @private@.idem_outbox
	SET error = @private@._idem_cut_reason(reason), cause = @private@._idem_cause(reason),
		failures = coalesce(failures, 0) + (taken IS NULL)::int, taken = NULL,
		retry_until = coalesce(
			retry_until, clock_timestamp() + (@private@._idem_schedule(c)).give_up_after),
		parked = m.parked, held = m.held, due_at = m.due_at
	WHERE id = failed;
	RETURN true;
END $$;

---- Leasing unsent messages
--
-- A relay leases the first message of many queues, and publishes them concurrently.  A lease ends
-- in one of four ways:
--
--     idem_sent()             the message is deleted, and the next of its queue is woken
--     idem_unsent_report()    the schedule advances
--     idem_unsent_release()   the message is due again, and the try does not count
--     it runs out             the next take advances the schedule

-- Holding and waking write a message twice, so a few are better read again by the next call.
-- That ends when they have fallen far behind the others, or they would pass for a stalled relay's.
CREATE OR REPLACE FUNCTION @private@._idem_is_worth_holding(behind tid[], chosen tid[])
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF 2 * cardinality(behind) > cardinality(chosen) THEN
		RETURN true;
	END IF;
	RETURN (SELECT min(coalesce(due_at, stored_at)) FROM @private@.idem_outbox WHERE ctid = ANY (behind)) <
		(SELECT coalesce(due_at, stored_at) - interval '5 minutes' FROM @private@.idem_outbox WHERE ctid = chosen[1]);
END $$;

-- Holds locked messages behind the first ones of their queues, and returns how many.
CREATE OR REPLACE FUNCTION @private@._idem_hold_behind(behind tid[], firsts uuid[], older_than interval)
RETURNS int LANGUAGE plpgsql AS $$
DECLARE
	-- The lock keeps a first message from being deleted before the hold commits.
	locked uuid[] := ARRAY(
		SELECT id FROM @private@.idem_outbox WHERE id = ANY (firsts) FOR UPDATE SKIP LOCKED);
	to_hold tid[];
	behind_others tid[];
BEGIN
	SELECT coalesce(array_agg(tid) FILTER (WHERE is_ours), '{}'), array_agg(tid) FILTER (WHERE NOT is_ours)
	INTO to_hold, behind_others
	FROM (SELECT tid, first IN (SELECT unnest(locked)) AS is_ours FROM unnest(behind, firsts) m(tid, first)) m;

	IF behind_others IS NOT NULL THEN
		to_hold := to_hold || @private@._idem_spare_earliest(behind_others, older_than);
	END IF;
	PERFORM @private@._idem_hold_messages(to_hold);
	RETURN cardinality(to_hold);
END $$;

-- Makes sure that the first messages will wake those held behind them.  One that is held has
-- lost its own wake-up, and one without a due_at would wake nobody.
CREATE OR REPLACE FUNCTION @private@._idem_schedule_firsts(firsts uuid[], older_than interval)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_outbox
	SET held = NULL, due_at = CASE WHEN due_at IS NULL THEN stored_at + older_than ELSE stored_at END
	WHERE id = ANY (ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE id = ANY (firsts) AND (due_at IS NULL OR @private@._idem_is_held(held, due_at, parked))
		FOR UPDATE SKIP LOCKED));
END $$;

-- As many of these messages as the limits allow, and at least one.
CREATE OR REPLACE FUNCTION @private@._idem_fit(messages tid[], how_many int, max_bytes bigint)
RETURNS tid[] LANGUAGE plpgsql AS $$
BEGIN
	RETURN ARRAY(
		SELECT tid FROM (
			SELECT ctid AS tid, row_number() OVER by_age AS n,
				   sum(@private@._idem_outgoing_bytes(body, headers)) OVER by_age AS bytes
			FROM @private@.idem_outbox WHERE ctid = ANY (messages)
			WINDOW by_age AS (ORDER BY coalesce(due_at, stored_at) ROWS UNBOUNDED PRECEDING)) m
		WHERE n = 1 OR (n <= how_many AND bytes <= max_bytes));
END $$;

-- Leases locked messages.  One that is still marked as taken may have killed its relay, so its
-- schedule advances now, and its last try leaves it parked.
CREATE OR REPLACE FUNCTION @private@._idem_start_leases(c int, messages tid[], lease interval)
RETURNS TABLE (id uuid, try int, destination text, body bytea, headers jsonb, ordering_key text,
			   message_id text, stored_at timestamptz, failures int, error text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	moment timestamptz := clock_timestamp();
BEGIN
	RETURN QUERY UPDATE @private@.idem_outbox
	SET taken = true, tries = coalesce(tries, 0) + 1, failures = coalesce(failures, 0) + 1,
		place = CASE WHEN ordering_key IS NOT NULL THEN 0 END, leased_until = moment + lease,
		due_at = CASE WHEN taken IS NULL THEN moment + lease
					  WHEN retry_until <= moment THEN 'infinity'
					  ELSE moment + greatest(lease, @private@._idem_next_delay(schedule, delay)) END,
		parked = CASE WHEN taken AND retry_until <= moment THEN true END,
		delay = CASE WHEN taken THEN @private@._idem_next_delay(schedule, delay) ELSE delay END,
		retry_until = coalesce(retry_until, CASE WHEN taken THEN moment + schedule.give_up_after END)
	WHERE ctid = ANY (messages)
	RETURNING id, tries, destination, body, headers, ordering_key, message_id::text, stored_at, failures - 1, error;
END $$;

-- idem_unsent_lease().  It waits for no message.  A round locks some due messages, and sorts them:
--
--     a1  first in its queue                         chosen, and leased
--     a2  behind a1                                  held, unless such messages are few
--     b2  behind b1, which an operator has locked    passed over
--     b3  behind b2                                  held
--     c1  first, but another take has its key        passed over
--
-- If a round has chosen none but held some, or was crowded with messages that it had to pass
-- over, there is another and larger one.  Only the last round leases.
CREATE OR REPLACE FUNCTION @private@._idem_lease(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint,
	destinations text[], excluded text[], effects bool)
RETURNS TABLE (id uuid, try int, destination text, body bytea, headers jsonb, ordering_key text,
			   message_id text, stored_at timestamptz, failures int, error text)
LANGUAGE plpgsql @index_order@ SET enable_incremental_sort = off SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
	deadline timestamptz :=
		@private@._idem_begin_take(how_many, older_than, lease, max_bytes, interval '250 ms');
	round_size int := how_many;
	due tid[];
	key_in_use tid[];
	chosen tid[];
	behind tid[];
	firsts uuid[];
	smaller tid[];
	bytes bigint;
	holds int;
	is_crowded bool;
BEGIN
	IF effects IS NULL OR num_nulls(VARIADIC destinations) > 0 OR num_nulls(VARIADIC excluded) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'effects must not be null, and destinations and excluded must not contain nulls',
			HINT = 'Omit them for the defaults.';
	END IF;
	older_than := @private@._idem_exact(older_than);
	lease := @private@._idem_exact(lease);
	PERFORM @private@._idem_wake_overdue(c);

	-- There is no shortcut for an empty outbox.  Under an old snapshot, it would
	-- have to read the rows of all messages sent since, and this search reads fewer.
	LOOP
		due := @private@._idem_due_messages(
			c, round_size, clock_timestamp() - older_than, destinations, coalesce(excluded, '{}'), effects);
		EXIT WHEN due = '{}';

		-- The keys must be locked before the next statement takes its snapshot.  With NOT
		-- instead of IS FALSE, the planner could scan idem_outbox_ordered, and lock every key.
		key_in_use := ARRAY(SELECT ctid FROM @private@.idem_outbox
							WHERE ctid = ANY (due) AND @private@._idem_try_lock_key(c, ordering_key) IS FALSE);
		SELECT coalesce(array_agg(o.ctid) FILTER (WHERE o.id = f.id AND o.ctid <> ALL (key_in_use)), '{}'),
			   array_agg(o.ctid) FILTER (WHERE o.id <> f.id), array_agg(f.id) FILTER (WHERE o.id <> f.id),
			   sum(@private@._idem_outgoing_bytes(o.body, o.headers))
		INTO chosen, behind, firsts, bytes
		FROM @private@.idem_outbox o,
			 @private@._idem_first(c, o.ordering_key, o.stream, o.message_id::text, o.place, false) f
		WHERE o.ctid = ANY (due);

		IF @private@._idem_is_unreadable(bytes) THEN
			PERFORM @private@._idem_unsent_fail(c, id, @private@._idem_unreadable_reason(), false)
			FROM @private@.idem_outbox
			WHERE ctid = ANY (chosen) AND @private@._idem_is_unreadable(@private@._idem_outgoing_bytes(body, headers));
			CONTINUE WHEN FOUND;
		END IF;
		IF @private@._idem_is_huge(bytes) THEN
			smaller := ARRAY(SELECT ctid FROM @private@.idem_outbox
							 WHERE ctid = ANY (chosen) AND NOT @private@._idem_is_huge(@private@._idem_printed_bytes(headers)));
			-- After a full round, a larger one may find some.
			IF smaller <> '{}' OR cardinality(due) = round_size THEN
				chosen := smaller;
			END IF;
		END IF;

		holds := 0;
		IF behind IS NOT NULL AND @private@._idem_is_worth_holding(behind, chosen) THEN
			holds := @private@._idem_hold_behind(behind, firsts, older_than);
		END IF;
		is_crowded := cardinality(due) = round_size AND cardinality(chosen) < how_many
			AND 2 * (cardinality(chosen) + holds) < round_size;

		IF chosen <> '{}' AND NOT is_crowded THEN
			IF cardinality(chosen) > how_many OR bytes > max_bytes THEN
				chosen := @private@._idem_fit(chosen, how_many, max_bytes);
			END IF;
			RETURN QUERY SELECT * FROM @private@._idem_start_leases(c, chosen, lease);
		END IF;
		-- This comes after the leases, because it can change the TIDs of chosen messages.
		IF holds > 0 THEN
			PERFORM @private@._idem_schedule_firsts(firsts, older_than);
		END IF;

		IF is_crowded THEN
			round_size := 2 * round_size;
		ELSE
			EXIT WHEN chosen <> '{}' OR holds = 0 OR clock_timestamp() > deadline;
			round_size := greatest(round_size, 1000);
		END IF;
	END LOOP;
END $$;

-- Locks the messages whose current tries these are, in the order that idem_sent() uses.  Try 0 is
-- that of a handler, which publishes its unkeyed messages without taking them.
CREATE OR REPLACE FUNCTION @private@._idem_lock_tries(c int, ids uuid[], numbers int[])
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	given record;
	m record;
	locked uuid[] := '{}';
BEGIN
	IF (num_nulls(VARIADIC ids) + num_nulls(VARIADIC numbers) = 0) IS NOT TRUE THEN
		RAISE null_value_not_allowed USING MESSAGE = 'ids and tries must not be null or contain nulls',
			HINT = 'Pass the columns id and try of idem_unsent_lease().';
	ELSIF cardinality(ids) <> cardinality(numbers) THEN
		RAISE array_subscript_error USING MESSAGE = 'ids and tries must have the same length';
	END IF;
	FOR given IN SELECT DISTINCT * FROM unnest(ids, numbers) g(id, try) ORDER BY id LOOP
		-- IS TRUE keeps the planner from the indexes that begin with the consumer.
		SELECT tries, taken, failures, ordering_key INTO m FROM @private@.idem_outbox
		WHERE id = given.id AND (consumer_id = c) IS TRUE FOR UPDATE;
		CONTINUE WHEN NOT FOUND;
		IF (m.taken AND m.tries = given.try) OR
		   (given.try = 0 AND num_nonnulls(m.tries, m.failures, m.ordering_key) = 0) THEN
			locked := array_append(locked, given.id);
		END IF;
	END LOOP;
	RETURN locked;
END $$;

-- idem_unsent_renew()
CREATE OR REPLACE FUNCTION @private@._idem_renew_leases(c int, ids uuid[], numbers int[], lease interval)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	lease_end timestamptz;
BEGIN
	IF lease IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'lease must not be null';
	ELSIF lease < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'lease must not be negative';
	END IF;
	ids := @private@._idem_lock_tries(c, ids, numbers);
	lease_end := clock_timestamp() + @private@._idem_exact(lease);
	UPDATE @private@.idem_outbox
	SET leased_until = lease_end, held = NULL,
		due_at = CASE WHEN held THEN lease_end ELSE greatest(due_at, lease_end) END
	WHERE id = ANY (ids);
	RETURN ids;
END $$;

-- idem_unsent_release().  A last try that is given back is still to come, so it unparks the message.
CREATE OR REPLACE FUNCTION @private@._idem_release_leases(c int, ids uuid[], numbers int[])
RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	ids := @private@._idem_lock_tries(c, ids, numbers);
	UPDATE @private@.idem_outbox
	SET due_at = least(stored_at, clock_timestamp()), leased_until = clock_timestamp(),
		failures = greatest(failures - 1, 0), taken = NULL, parked = NULL, held = NULL
	WHERE id = ANY (ids);
	RETURN cardinality(ids);
END $$;

-- idem_unsent_report().  after: NULL for the schedule's next delay.
CREATE OR REPLACE FUNCTION @private@._idem_report(
	c int, failed uuid, try int, reason text, retry bool, after interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	m record;
BEGIN
	IF num_nulls(failed, try, reason, retry) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'id, try, reason and retry must not be null',
			HINT = 'Pass the columns id and try of idem_unsent_lease(), and the publisher''s error.';
	ELSIF after < '0' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'after must not be negative',
			HINT = 'Omit it to follow the schedule.';
	ELSIF @private@._idem_lock_tries(c, ARRAY[failed], ARRAY[try]) = '{}' THEN
		RETURN false;
	END IF;

	SELECT delay, (retry_until <= clock_timestamp()) IS TRUE AS was_last INTO m
	FROM @private@.idem_outbox WHERE id = failed;
	IF after IS NULL THEN
		after := @private@._idem_jitter(@private@._idem_next_delay(schedule, m.delay), m.delay IS NULL);
		m.delay := @private@._idem_next_delay(schedule, m.delay);
	END IF;
	UPDATE @private@.idem_outbox
	SET due_at = clock_timestamp() + @private@._idem_exact(after), delay = m.delay,
		leased_until = clock_timestamp(), held = NULL, parked = NULL
	WHERE id = failed;
	RETURN @private@._idem_unsent_fail(c, failed, reason, retry AND NOT m.was_last);
END $$;

-- The oldest stored_at of a sender with fewer than 1000 messages: infinity if it has none, and NULL
-- if it has more.  Under an old snapshot, a scan in index order would alternate between the pages
-- of each sent message's two row versions, whereas a bitmap scan reads each page once.
CREATE OR REPLACE FUNCTION @private@._idem_oldest_of_few(c int) RETURNS timestamptz LANGUAGE plpgsql
SET enable_indexscan = off SET enable_bitmapscan = on SET plan_cache_mode = force_custom_plan AS $$
BEGIN
	RETURN (SELECT coalesce(min(stored_at), 'infinity')
			FROM (SELECT stored_at FROM @private@.idem_outbox WHERE consumer_id = c LIMIT 1000) few
			HAVING count(*) < 1000);
END $$;

-- idem_unsent_age()
CREATE OR REPLACE FUNCTION @private@._idem_unsent_age(c int) RETURNS interval
LANGUAGE plpgsql STRICT @index_order@ AS $$
DECLARE
	oldest timestamptz := @private@._idem_oldest_of_few(c);
	moment timestamptz := clock_timestamp();
BEGIN
	IF oldest IS NULL THEN
		SELECT stored_at INTO oldest FROM @private@.idem_outbox WHERE consumer_id = c ORDER BY stored_at LIMIT 1;
	END IF;
	RETURN moment - least(oldest, moment);
END $$;

---- What needs an operator
--
-- A view calls functions with its reader's privileges, so these use no private one.
-- Whatever reads a body is in the outermost SELECT list, where the planner drops it
-- unless the query asks for that column.

CREATE OR REPLACE VIEW @schema@.idem_attention AS
SELECT reason, message_id::@id_type@ AS message_id, c.name AS consumer,
	   since, clock_timestamp() - since AS age, attempt, deliveries,
	   coalesce(role, details ->> 'role') AS role,
	   coalesce(application_name, details ->> 'application_name') AS application_name,
	   coalesce(client_addr, details ->> 'client_addr') AS client_addr,
	   CASE WHEN kind = 'repeating' THEN '-- Wait: a runner will repeat this call with the same idempotency key.' ELSE
	   format('SELECT %s.idem_settle(%L, %L, %L, %s', @home@, message_id, c.name, entry, CASE
		   WHEN kind = 'unfinished' AND starts_with(message_id, 'effect:')
				THEN $$'done'); -- if it happened; or 'redo', if it certainly did not$$
		   WHEN kind = 'unfinished'
				THEN $$'complete'); -- or 'abandon', if it certainly did not happen$$
		   WHEN kind = 'mismatch'
				THEN $$'dismiss'); -- or 'forget', and publish the new content again$$
		   WHEN kind = 'unsent'
				THEN $$'replay'); -- for the next sweep; or 'dismiss', which deletes them$$
		   WHEN kind = 'skippable'
				THEN $$'replay'); -- for the next sweep; or 'dismiss', which deletes them; $$ ||
					 $$or 'skip', which deletes only the one that failed$$
		   WHEN kind = 'position' OR details -> 'stream' IS NOT NULL
				THEN $$'dismiss'); -- to process it, publish it again first$$
		   WHEN kind = 'no body'
				THEN $$'replay'); -- then publish it again; or 'dismiss', to leave it at that$$
		   WHEN kind = 'attempt'
				THEN $$'forget'); -- to process it when it is sent again; $$ ||
					 $$or 'dismiss', to leave it at that$$
		   ELSE $$'replay'); -- to process it by a retry or when it is sent again; $$ ||
				$$or 'dismiss', to leave it at that$$ END) END AS resolve,
	   @schema@.idem_error_text(coalesce(error, details ->> 'reason')) AS error,
	   CASE WHEN @reads_payloads@
			THEN coalesce(payload, details -> 'payload', to_jsonb(encode(body, 'escape')))
	   END AS payload,
	   state, failures, due_at, entry,
	   coalesce(cause, @schema@.idem_cause(coalesce(error, details ->> 'reason'))) AS cause,
	   CASE WHEN @reads_payloads@
			THEN @schema@.idem_body_text(body, coalesce(payload, details -> 'payload'))
	   END AS body_text,
	   -- Not in "error", because programs select by that column, and an attempt has other actions.
	   @schema@.idem_error_text(split_part(effect_error, chr(10) || 'The outcome of ', 1)) AS effect_error
FROM (
	SELECT CASE WHEN lease_until > clock_timestamp() THEN 'in progress for long'
				ELSE 'lease ran out' END,
		   CASE WHEN repeat_at IS NULL THEN 'unfinished' ELSE 'repeating' END,
		   concat('attempt ', attempt), consumer_id, message_id::text COLLATE "C",
		   received_at, attempt, NULL::bigint, CASE WHEN repeat_at IS NOT NULL THEN 'retrying' END,
		   NULL::int, repeat_at, NULL::text, NULL::text,
		   detail ->> 'role', detail ->> 'application_name', detail ->> 'client_addr',
		   NULL::jsonb, NULL::bytea, NULL::jsonb, effect_error
	FROM (@unfinished@) r LEFT JOIN LATERAL (
		-- An effect's outgoing message.  An error that does not name the record is no answer to this
		-- attempt.  If the effect has an idempotency window, the packages store the error as:
		--
		--     HTTPError: 503
		--     The outcome of effect:KEY is unknown. A runner may repeat the call within 86340 seconds of the first.
		--
		-- That time counts from the record, which a repetition keeps.
		SELECT min(o.error) AS effect_error,
			   min(next_try) FILTER (WHERE o.parked IS NULL AND o.held IS NULL
									   AND greatest(next_try, clock_timestamp()) < repeat_until) AS repeat_at
		FROM @schema@.idem_outbox o, LATERAL (
			SELECT hashtext(o.headers #>> ARRAY[chr(36) || 'idem_send', 'idempotency_key']),
				   hashtext(substr(r.message_id::text, 8) COLLATE "default"),
				   CASE WHEN r.message_id::text COLLATE "C" ~ '^effect:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'
						THEN substr(r.message_id::text, 8)::uuid END,
				   greatest(o.due_at, r.lease_until),
				   CASE WHEN o.error COLLATE "C" ~ 'may repeat the call within [0-9]{1,9} seconds of the first[.]$'
						THEN r.received_at + split_part(o.error, ' ', -5)::int * interval '1 second' END
		) v (key_hash, wanted_hash, own_id, next_try, repeat_until)
		-- As in _idem_effect_messages().  The planner has no statistics for the partial index, so without
		-- the redundant BETWEEN its estimate would set off JIT compilation.  IS TRUE keeps it from the
		-- indexes that begin with the consumer.
		WHERE starts_with(r.message_id::text COLLATE "C", 'effect:')
		  AND (key_hash = wanted_hash AND key_hash BETWEEN wanted_hash AND wanted_hash OR o.id = own_id)
		  AND (o.consumer_id = r.consumer_id) IS TRUE AND strpos(o.error, r.message_id::text COLLATE "C") > 0
	) effect ON true
	WHERE (lease_until > clock_timestamp()) IS NOT TRUE
	   OR clock_timestamp() - received_at >= @attention_after@
	UNION ALL
	SELECT CASE WHEN is_untried THEN 'overdue' ELSE 'given up' END,
		   CASE WHEN kind = 'message' AND num_nonnulls(body, payload) = 0 THEN 'no body' ELSE kind END,
		   'letter', consumer_id, message_id, first_at, NULL, deliveries, state, failures, due_at,
		   error, cause, role, application_name, client_addr, payload, body, NULL, NULL
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0 AND NOT is_waiting
	UNION ALL
	SELECT 'mismatch', 'mismatch', 'mismatch ' || encode(fingerprint, 'hex'), consumer_id,
		   message_id, first_at, NULL, deliveries, NULL, NULL, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to, NULL
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint <> ''
	UNION ALL
	-- Letters of versions before 1.3
	SELECT 'given up', 'older', 'letter', consumer_id,
		   message_id, first_at, NULL, deliveries, 'parked', 1, NULL,
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, delivered_to, NULL
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint = ''
	UNION ALL
	SELECT 'unsent', CASE WHEN count(*) > 1 AND count(error) > 0 THEN 'skippable' ELSE 'unsent' END,
		   'unsent', consumer_id, message_id, min(stored_at), NULL, NULL,
		   CASE WHEN bool_or(parked) THEN 'parked' WHEN min(next_try) = 'infinity' THEN 'held'
				WHEN max(failures) > 0 THEN 'retrying' END,
		   coalesce(max(failures), 0),
		   CASE WHEN bool_or(parked) IS NULL THEN nullif(min(next_try), 'infinity') END,
		   (array_agg(error ORDER BY stored_at) FILTER (WHERE error IS NOT NULL))[1],
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
	FROM (
		SELECT consumer_id, message_id, stored_at, due_at, failures, error, held, parked
		FROM @schema@.idem_outbox WHERE ordering_key IS NULL OR parked
		UNION ALL
		-- Of an ordering key, only the first message needs attention.  A lookup for each
		-- message would cost far more, and its estimate would set off JIT compilation.
		SELECT * FROM (
			SELECT DISTINCT ON (consumer_id, ordering_key)
				   consumer_id, message_id, stored_at, due_at, failures, error, held, parked
			FROM @schema@.idem_outbox WHERE ordering_key IS NOT NULL
			ORDER BY consumer_id, ordering_key, place) firsts
		WHERE parked IS NULL
	) m, LATERAL (SELECT CASE WHEN held THEN 'infinity' ELSE due_at END) o(next_try)
	WHERE parked OR (SELECT clock_timestamp()) - stored_at >= (SELECT @attention_after@)
	GROUP BY consumer_id, message_id
) entries (reason, kind, entry, consumer_id, message_id, since, attempt, deliveries, state,
		   failures, due_at, error, cause, role, application_name, client_addr,
		   payload, body, details, effect_error)
JOIN @schema@.idem_consumer c USING (consumer_id);
COMMENT ON VIEW @schema@.idem_attention IS
'unfinished attempts, mismatches, open dead letters, and messages that are parked or long unsent, '
'each with the statement that settles it';

---- The minimum retention
--
-- Each edition stores it with _idem_store_min_retention().  Its _idem_lock_min_retention() returns
-- the highest one of any row, and makes other changes of the retention wait.

-- Between two transactions, maintenance could run without any minimum.
CREATE OR REPLACE FUNCTION @private@._idem_lowering_hint(minimum interval) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
	RETURN format('To lower the minimum, run: BEGIN; SELECT %1$s.idem_set_min_retention(NULL); '
				  'SELECT %1$s.idem_set_min_retention(%2$L); COMMIT;', @home@, minimum);
END $$;

-- Checks the argument of idem_set_retention(), and returns the minimum.
CREATE OR REPLACE FUNCTION @private@._idem_check_new_retention(retention interval) RETURNS interval
LANGUAGE plpgsql AS $$
DECLARE
	units CONSTANT text := 'A number without a unit means seconds, and "M" means minutes.';
	minimum interval;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 second' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 second and 68 years';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_retention');
	minimum := @private@._idem_lock_min_retention();
	IF retention < minimum THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('a retention of %s is below the minimum of %s', retention, minimum),
			DETAIL = 'Maintenance would remove older records, and those messages would be processed again if they are redelivered.',
			HINT = CASE WHEN retention < '1 hour' THEN units || ' Write the unit in full, as in ''30 days''.'
						ELSE @private@._idem_lowering_hint(retention) END;
	ELSIF retention < '1 hour' THEN
		RAISE WARNING 'a retention of % is under an hour', retention
		USING DETAIL = 'Maintenance will remove older records, and those messages are processed again if they are redelivered.',
			  HINT = units || ' If that is not intended, set the retention again now, as in idem_set_retention(''30 days'').';
	END IF;
	RETURN minimum;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_min_retention(retention interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous interval;
	remaining record;
BEGIN
	IF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the minimum retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''.';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_min_retention');
	previous := @private@._idem_lock_min_retention();
	IF retention IS NOT DISTINCT FROM previous THEN
		RETURN;
	ELSIF retention < previous THEN
		RAISE NOTICE 'the minimum retention stays at %', previous USING HINT = @private@._idem_lowering_hint(retention);
		RETURN;
	END IF;

	PERFORM @private@._idem_store_min_retention(retention);
	IF retention IS NULL THEN
		RAISE LOG 'idem_set_min_retention() removes the minimum retention of %', previous
		USING DETAIL = format('Role "%s" has called it in database "%s".', session_user, current_database());
		remaining := @private@._idem_describe_retention();
		RAISE WARNING 'the minimum of % is removed, and the retention is now %', previous, remaining.description
		USING DETAIL = concat_ws(' ', 'Maintenance removes older records.', remaining.caveat),
			  HINT = 'To keep a minimum, call idem_set_min_retention() again in the same transaction.';
	END IF;
END $$;

---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, get_retention, version}';
	consumer text[] := lookups || '{
		deliver, done, defer, take,
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register, set_schedule,
		fail, receive, retry_next, retry_take, claim_retry, postpone, claim_in_order, set_key, has_due,
		send, send_text, unsent, unsent_next, unsent_ready, unsent_take, unsent_fail, sent,
		enqueue, enqueue_text, unsent_lease, unsent_renew, unsent_release, unsent_report, unsent_age}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, causes, backlog, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows,
		failing_consumers, lines, keyed_letters, ordering_keys}';
	operator text[] := monitor || lookups || '{
		register, set_schedule, unregister, require_claim, resolve, forget, forget_many, rewind,
		replay, settle, settle_cause, dismiss_line, undo_dismissal, correct, erase, import, import_position,
		set_retention, set_min_retention, maintain, pack, stats_reset, check, filter_rows, filter_denies,
		inbox, dead_letters, dismissals, letter, outbox, quarantine, resolution, consumer, setting}';
	test text[] := '{reset, age, maintain}';
	-- PUBLIC has these, unless a hardening script has revoked them.
	pure text[] := '{cause, error_text, body_text, text, clock, fingerprint, cloudevent_id, short_id, message_id%}';
	helpers regprocedure[];

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
								 WHEN 'backup' THEN '{}' WHEN 'replication' THEN '{}' END;
	home regnamespace := @home@;
	owner regrole := @owner@;
	granted text;
BEGIN
	IF NOT pg_has_role(owner::oid, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as role %s, which owns the inbox.', owner);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	IF has_schema_privilege(home, 'USAGE WITH GRANT OPTION') THEN
		EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', home, role);
	ELSIF NOT has_schema_privilege(role, home, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = format('permission denied to grant USAGE on schema %s', home),
			HINT = 'Have the schema''s owner grant it first.';
	END IF;
	FOR granted IN
		SELECT format('%s ON %s', m.privilege, m.object) FROM @private@._idem_members() m
		WHERE substr(m.name, 6) LIKE ANY (patterns)
		   OR kind IN ('backup', 'replication') AND m.is_stored
	LOOP
		EXECUTE format('GRANT %s TO %I', granted, role);
	END LOOP;

	IF kind IN ('consumer', 'monitor', 'operator') THEN
		helpers := ARRAY(SELECT m.id FROM @private@._idem_members() m
						 WHERE m.privilege = 'EXECUTE' AND substr(m.name, 6) LIKE ANY (pure));
	END IF;
	IF kind IN ('monitor', 'operator') AND '@edition@' = 'extension' THEN
		helpers := helpers || ARRAY[to_regprocedure(format('%1$s.text(%1$s.idem_message_id)', home)),
									to_regprocedure('@private@._idem_stall()'),
									to_regprocedure('@private@._idem_health_maintenance(text, text, bool, text)')];
	END IF;
	FOR granted IN SELECT helper FROM unnest(helpers) helper WHERE NOT has_function_privilege(role, helper, 'EXECUTE') LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', granted, role);
	END LOOP;
END $$;

-- Newer objects that a role lacks although it has their predecessor.  An update grants
-- those that it creates.  A dump of an older version cannot, so idem_health() reports them.
CREATE OR REPLACE FUNCTION @private@._idem_missing_grants()
RETURNS TABLE (grantee text, name text, command text) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	WITH RECURSIVE member AS (
		SELECT * FROM @private@._idem_members()
	), held AS (
		SELECT m.name, a.grantee, a.is_grantable FROM member m, aclexplode(m.acl) a
		WHERE a.privilege_type = m.privilege AND a.grantee <> m.owner
	), successor (older, newer) AS (
		SELECT 'idem_' || s.older, 'idem_' || unnest(s.newer::text[]) FROM (VALUES
			('dead', '{fail, retry_next, claim_retry}'), ('fail', '{receive}'),
			('retry_next', '{retry_take, postpone}'), ('register', '{set_schedule}'),
			('claim_retry', '{claim_in_order}'), ('receive', '{set_key}'),
			('claim_in_order', '{deliver, done}'), ('set_key', '{defer}'), ('retry_take', '{take}'),
			('send', '{send_text, enqueue}'), ('send_text', '{enqueue_text}'), ('unsent', '{unsent_ready}'),
			('unsent_next', '{unsent_take}'), ('sent', '{unsent_fail}'),
			('unsent_take', '{unsent_lease, unsent_renew, unsent_release, unsent_report, unsent_age}'),
			('unsent_lease', '{has_due}'),
			('resolve', '{settle, replay}'), ('settle', '{settle_cause, correct}'),
			('settle_cause', '{undo_dismissal, dismiss_line}'), ('dead_letters', '{dismissals}'),
			('health_privileges', '{health_retries, health_citus}'),
			('attention', '{causes, backlog, failing_consumers, lines, keyed_letters, ordering_keys}'),
			('set_retention', '{set_min_retention}'),
			('status', '{get_retention}'), ('load_problem', '{load_warning}'), ('quarantine', '{letter}')) s(older, newer)
	), reader AS (
		-- A backup role can read these, unlike an operator, and needs every table.
		SELECT h.grantee FROM held h
		WHERE h.name IN ('idem_consumer', 'idem_quarantine', 'idem_resolution', '@oldest_table@')
		GROUP BY h.grantee HAVING count(DISTINCT h.name) = 4
	), needed AS (
		SELECT * FROM held
		UNION
		SELECT m.name, r.grantee, false FROM member m, reader r WHERE m.is_stored
		UNION
		SELECT s.newer, n.grantee, n.is_grantable
		FROM needed n JOIN successor s ON s.older = n.name
	)
	SELECT role.name, m.name,
		   format('GRANT %s ON %s TO %s%s;', m.privilege, m.object, role.name,
				  CASE WHEN bool_or(n.is_grantable) THEN ' WITH GRANT OPTION' END)
	FROM needed n JOIN member m ON m.name = n.name,
		 coalesce(nullif(n.grantee, 0)::regrole::text, 'PUBLIC') role(name)
	WHERE NOT CASE m.privilege WHEN 'EXECUTE' THEN has_function_privilege(n.grantee, m.id, 'EXECUTE')
							   ELSE has_table_privilege(n.grantee, m.id, 'SELECT') END
	GROUP BY role.name, m.name, m.privilege, m.object;
END $$;

---- Setting up the inbox for one application
--
-- This runs with the caller's rights, and a role that repeats it cannot call private
-- functions.  So it handles both editions' guards itself, and only the owner's call notes them.

CREATE OR REPLACE FUNCTION @schema@.idem_setup(
	consumers text[], role name DEFAULT NULL, guards bool DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	extension_guards CONSTANT text[] :=
		'{idem_inbox.lone_claim=error, idem_inbox.auto_register=off, idem_inbox.require_finish=on}';
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	is_owner bool := pg_has_role(inbox_owner::oid, 'USAGE');
	is_portable bool := NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox' AND extnamespace = home);
	this_function regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	this_database record;
	application oid;
	was_set_up bool;
	has_consumers bool;
	is_in_use bool;
	is_guarded bool;
	setting text;
	consumer text;
	holder name;
	other_consumers text[];
BEGIN
	SELECT oid, datname, datdba INTO this_database FROM pg_database WHERE datname = current_database();
	-- Not pg_database_owner, which would lock the application out of a database that changes hands.
	role := coalesce(role, pg_get_userbyid(this_database.datdba));
	application := (SELECT oid FROM pg_roles WHERE rolname = role);
	IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
		RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
	ELSIF application IS NULL THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
			HINT = 'Create the application''s role first.';
	END IF;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	was_set_up := has_function_privilege(application, this_function, 'EXECUTE');
	IF is_owner THEN
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', this_function, role);
		-- GRANT replaces the latest version of a catalog row.  If another call has committed since
		-- our snapshot, queries now see both ours and the version that the other call has replaced.
		-- The casts prevent an index scan, which returns only one of them if they share a page.
		IF (SELECT count(*) FROM pg_proc WHERE oid::int8 = this_function::oid::int8) > 1 THEN
			RAISE serialization_failure USING MESSAGE = 'the inbox was set up concurrently',
				HINT = 'Repeat the transaction, or use READ COMMITTED.';
		END IF;
		EXECUTE format('SELECT %s.idem_grant(%L::name, kind) FROM unnest(%L::text[]) kind',
					   home, role, '{consumer, operator, backup}');
	ELSIF NOT (was_set_up AND pg_has_role(application, 'USAGE')) THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied to set up the inbox for role "%s"', role),
			HINT = format('Pass the application''s role as "role", or call it as role %s, which owns the inbox.', inbox_owner);
	END IF;

	-- An application that may claim, but has not yet, would be refused by the guards too.
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	is_in_use := has_consumers OR EXISTS (
		SELECT FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.pronamespace = home AND p.proname ~ '^idem_(claim|deliver|begin|receive|send|enqueue)'
		  AND a.grantee NOT IN (p.proowner, application));
	IF is_portable THEN
		EXECUTE format('SELECT bool_and(require_finish AND NOT auto_register) FROM %s.idem_setting', home) INTO is_guarded;
	ELSE
		is_guarded := (SELECT setconfig @> extension_guards FROM pg_db_role_setting
					   WHERE setdatabase = this_database.oid AND setrole = 0);
	END IF;

	IF is_guarded OR guards IS FALSE THEN
		NULL;
	ELSIF guards IS NULL AND is_in_use THEN
		RAISE WARNING 'the guards were not turned on, because the inbox is already in use'
		USING DETAIL = 'They would apply to every application in this database.',
			  HINT = 'Once each application registers its consumers and completes its claims, pass guards => true. To do without them, pass guards => false.';
	ELSIF is_portable THEN
		IF NOT is_owner THEN
			RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
				HINT = format('Call it as role %s, which owns the inbox, or pass guards => false.', inbox_owner);
		ELSIF is_guarded IS NOT NULL THEN
			EXECUTE format('UPDATE %s.idem_setting SET auto_register = false, require_finish = true WHERE only_row', home);
		ELSIF has_consumers THEN
			RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
				DETAIL = 'A new row would have the default retention, which could expire records too early.',
				HINT = 'Call idem_set_retention() first.';
		ELSE
			-- A database that was built from a schema dump has no row.
			EXECUTE format('INSERT INTO %s.idem_setting (auto_register, require_finish) VALUES (false, true)', home);
		END IF;
	ELSE
		IF NOT pg_has_role(this_database.datdba, 'USAGE') THEN
			RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
				HINT = format('Call it as role %s, which owns the database, or pass guards => false.',
							  this_database.datdba::regrole);
		END IF;
		-- This loads the library.  Only a superuser may store a parameter that is not yet defined.
		EXECUTE format('SELECT %s.idem_version()', home);
		FOREACH setting IN ARRAY extension_guards LOOP
			EXECUTE format('ALTER DATABASE %I SET %s', this_database.datname, setting);
			-- A test suite goes on using the connection that has migrated.
			PERFORM set_config(split_part(setting, '=', 1), split_part(setting, '=', 2), false);
		END LOOP;
	END IF;
	IF is_owner AND NOT is_portable THEN
		PERFORM idem_inbox_private._idem_note_guards(guards IS FALSE);
	END IF;

	FOREACH consumer IN ARRAY consumers LOOP
		EXECUTE format('SELECT owner FROM %s.idem_consumer WHERE name = %L', home, consumer) INTO holder;
		IF to_regrole(quote_ident(holder)) IS NOT NULL THEN
			CONTINUE WHEN pg_has_role(role, holder, 'USAGE');
			-- A consumer moves only if its owner keeps access.  The inbox's owner acts for all.
			IF NOT pg_has_role(holder, application, 'USAGE') AND NOT pg_has_role(holder, inbox_owner::oid, 'USAGE') THEN
				RAISE insufficient_privilege USING MESSAGE = format('consumer "%s" belongs to role "%s"', consumer, holder),
					HINT = format('If this is the same application under a new role, hand the consumer over: as role %s, '
								  'run SELECT %s.idem_register(%L, owner => %L); and repeat this call. '
								  'Only another application should choose another name.', inbox_owner, home, consumer, role);
			END IF;
		END IF;
		EXECUTE format('SELECT %s.idem_register(%L::text, NULL::interval, NULL::interval, %L::name, NULL::bool)',
					   home, consumer, role);
	END LOOP;

	IF NOT was_set_up THEN
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO other_consumers;
		IF other_consumers IS NOT NULL THEN
			RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
			USING DETAIL = format('Those are %s%s.', to_json(other_consumers[1]),
								  ' and ' || nullif(cardinality(other_consumers) - 1, 0)::text || ' more'),
				  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
		END IF;
	END IF;
END $$;

---- Health checks that read only the system catalogs
--
-- A check returns one row per finding.  Each edition lists its tables in _idem_tables().

CREATE OR REPLACE FUNCTION @private@._idem_health_persistence(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'error', format('%I is unlogged and would be reset by a crash.', relname),
		   format('ALTER %s %s SET LOGGED;',
				  CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass)
	FROM pg_class WHERE oid = ANY (@private@._idem_tables()) AND relpersistence <> 'p'
$$;

-- For a publication FOR ALL TABLES, the clause of ALTER PUBLICATION that takes the inbox out of
-- its EXCEPT list; otherwise NULL.  The clause replaces everything, so it repeats the rest.
CREATE OR REPLACE FUNCTION @private@._idem_publish_all_tables(publication oid)
RETURNS text LANGUAGE sql STABLE AS $$
	SELECT concat('SET ALL TABLES',
		(SELECT ' EXCEPT (TABLE ' || string_agg('ONLY ' || prrelid::regclass, ', ' ORDER BY prrelid) || ')'
		 FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid <> ALL (@private@._idem_tables())),
		CASE WHEN to_jsonb(p) @> '{"puballsequences": true}' THEN ', ALL SEQUENCES' END)		-- since PostgreSQL 19
	FROM pg_publication p WHERE p.oid = publication AND p.puballtables
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_publishing(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH member AS (
		SELECT p.oid AS pubid, p.pubname, c.oid::regclass::text AS relation, c.relname, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   -- The tables that are listed for FOR ALL TABLES are those after EXCEPT.
			   CASE WHEN p.puballtables THEN r.oid IS NULL
					ELSE n.oid IS NOT NULL OR r.oid IS NOT NULL END AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_class c CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), publication AS (
		SELECT pubid, pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubid, pubname, all_operations
		-- The outbox alone is for change data capture, not for a copy of the inbox.
		HAVING bool_or(published AND relname <> 'idem_outbox')
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I %s; -- then refresh its subscriptions', pubname,
				  coalesce(@private@._idem_publish_all_tables(pubid), 'ADD TABLE ' || missing))
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning',
		   format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; '
				  'ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; '
				  '-- then copy the inbox to its subscribers again', pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); '
				  '-- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_grants(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'warning',
		   format('Role %s lacks %s, as after restoring a dump of an older version.',
				  grantee, string_agg(name, ', ' ORDER BY name)),
		   string_agg(command, chr(10) ORDER BY name)
	FROM @private@._idem_missing_grants()
	WHERE name <> 'idem_set_min_retention'		-- no running application needs it
	GROUP BY grantee
$$;

-- Triggers that are missing, or do not fire when they should.  Each edition lists its own in
-- _idem_triggers(), with "enabled" as in pg_trigger.  A definition is a format for the table's
-- name and the inbox's schema.
CREATE OR REPLACE FUNCTION @private@._idem_trigger_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN QUERY
	WITH expected(relation, name, enabled, definition) AS (
		SELECT * FROM @private@._idem_triggers()
		UNION ALL
		VALUES ('idem_letter', 'idem_delete_received', 'O',
				'CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.received AND NEW.settled_at IS NOT NULL) EXECUTE FUNCTION %3$s._idem_delete_received()'),
			   ('idem_outbox', 'idem_assign_place', 'O',
				'CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.place::text = current_setting(''idem.last_place'', true)) EXECUTE FUNCTION %3$s._idem_assign_place()')
	)
	SELECT 'warning',
		   format('Trigger %I on %I %s.', e.name, e.relation,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   WHEN 'R' THEN 'fires only during replication'
								   ELSE 'is missing' END),
		   concat_ws(' ',
			   CASE WHEN t.oid IS NULL THEN format('CREATE ' || e.definition || ';', c.oid::regclass, home, '@private@') END,
			   CASE WHEN t.oid IS NOT NULL OR e.enabled <> 'O' THEN
				   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
						  CASE e.enabled WHEN 'O' THEN 'ENABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, e.name)
			   END)
	FROM expected e
		 JOIN pg_class c ON c.relname = e.relation AND c.relnamespace = home
		 LEFT JOIN pg_trigger t ON t.tgrelid = c.oid AND t.tgname = e.name
	WHERE t.oid IS NULL OR t.tgenabled::text NOT IN (e.enabled, 'A');
END $$;

-- Foreign keys that reference rows which the inbox deletes by itself.  A key that gives way
-- to the deletion is harmless, unless the row goes long before its message does, as when
-- the extension packs a record.  Only an operator deletes a consumer or a stream.
CREATE OR REPLACE FUNCTION @private@._idem_foreign_key_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH reference AS (
		SELECT k.conname, k.conrelid::regclass AS referencing, c.relname,
			   '@edition@' = 'extension' AND c.relname ~ '^idem_(record|generation|kept|history)' AS is_packed,
			   k.confdeltype = 'c' OR k.confdeltype = 'n' AND NOT EXISTS (
				   SELECT FROM pg_attribute
				   WHERE attrelid = k.conrelid AND attnum = ANY (coalesce(k.confdelsetcols, k.conkey)) AND attnotnull) AS gives_way
		FROM pg_constraint k JOIN pg_class c ON c.oid = k.confrelid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relname NOT IN ('idem_consumer', 'idem_stream')
		  AND k.conparentid = 0
	)
	SELECT 'warning',
		   format('Foreign key %I of table %s references %I, so %s.', conname, referencing, relname,
				  CASE WHEN gives_way THEN 'packing deletes or changes that table''s rows, or fails'
					   WHEN relname = 'idem_outbox' THEN 'sent messages cannot be deleted, and are sent again'
					   ELSE 'it can stop records from expiring' END),
		   format('ALTER TABLE %s DROP CONSTRAINT %I;', referencing, conname)
	FROM reference WHERE is_packed OR NOT gives_way
$$;

---- The health of the failure path

-- Raises the error that a consumer would get for dead-lettering, retrying or sweeping.
-- The caller rolls back.
--
-- The statements match no row, because a transaction that has written waits for
-- synchronous standbys.  Only what a user has added to a table needs a real row.
CREATE OR REPLACE FUNCTION @private@._idem_try_failure_path() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	nobody CONSTANT int := 0;
	relation regclass;
	c int;
	id uuid := gen_random_uuid();
BEGIN
	FOREACH relation IN ARRAY
		ARRAY['@private@.idem_letter', '@private@.idem_quarantine', '@private@.idem_outbox',
			  '@private@.idem_wakeup']::regclass[]
	LOOP
		EXECUTE format('INSERT INTO %s (consumer_id) SELECT 0 WHERE false', relation);
		EXECUTE format('UPDATE %s SET consumer_id = 0 WHERE false', relation);
		EXECUTE format('DELETE FROM %s WHERE false', relation);
	END LOOP;
	PERFORM @private@._idem_retry_next(nobody, 1);
	PERFORM @private@._idem_take(nobody, 1, interval '0', interval '0', bigint '1');

	IF EXISTS (SELECT FROM pg_trigger
			   WHERE tgrelid = @letter_table@ AND tgname <> 'idem_delete_received') OR
	   EXISTS (SELECT FROM pg_constraint
			   WHERE conrelid = @letter_table@ AND contype IN ('c', 'u', 'x')) OR
	   EXISTS (SELECT FROM pg_attribute ours JOIN pg_attribute added USING (attrelid)
			   WHERE attrelid = @letter_table@ AND ours.attname = 'cause'
				 AND added.attnum > ours.attnum AND added.attnotnull)
	THEN
		SELECT coalesce(min(consumer_id), nobody) INTO c FROM @private@.idem_consumer;
		PERFORM @private@._idem_store_letter(c, id::text, 'message', jsonb '{"reason": "health check"}',
			bytea '{}', NULL::jsonb, NULL::bytea, true, true);
		PERFORM @private@._idem_close_letter(c, id::text, NULL::bytea, true);
	END IF;
END $$;

-- One finding if the failure path is refused, whatever the cause.
CREATE OR REPLACE FUNCTION @private@._idem_health_refusal(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	remedy text;
BEGIN
	PERFORM @private@._idem_require_usable();
	IF current_setting('transaction_read_only') = 'off' THEN
		PERFORM @private@._idem_try_failure_path();
	END IF;
	RAISE SQLSTATE 'ID001';
EXCEPTION
	-- A conflict with another transaction says nothing about the inbox.
	WHEN SQLSTATE 'ID001' OR serialization_failure OR deadlock_detected THEN
		RETURN;
	WHEN lock_not_available THEN
		RAISE;
	WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS remedy = PG_EXCEPTION_HINT;
		status := 'error';
		detail := format('Consumers cannot store or retry failed messages: %s.', SQLERRM);
		SELECT string_agg(format('ALTER TABLE %s OWNER TO %s;', oid::regclass, @owner@), chr(10)
						  ORDER BY relname)
		INTO hint FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
		  AND NOT pg_has_role(relowner, @owner@::oid, 'USAGE');
		hint := coalesce(hint, '-- ' || translate(
			coalesce(nullif(remedy, ''), 'Undo the change that causes this error.'),
			chr(10) || chr(13), '  '));
		RETURN NEXT;
END $$;

-- A sentence that names what keeps many old row versions of idem_letter or idem_outbox from being
-- removed, or NULL.  Every take reads past them.  The age is in transactions, because the owner of
-- the portable edition may not see when another role's transaction began.
CREATE OR REPLACE FUNCTION @private@._idem_describe_old_snapshot() RETURNS text
LANGUAGE sql AS $$
	SELECT format('Taking %s is slowed by an old snapshot: %s is %s transactions behind.',
				  slowed, holder, behind)
	FROM (
		-- Readers in other databases hold nothing back here, and neither does VACUUM.
		SELECT format('process %s of role %I', pid, usename),
			   greatest(age(backend_xmin), age(backend_xid)),
			   age(backend_xid) >= coalesce(age(backend_xmin), 0)
		FROM pg_stat_activity
		WHERE (datname = current_database() OR datname IS NULL OR backend_xid IS NOT NULL)
		  AND usename IS NOT NULL AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
		UNION ALL
		SELECT format('prepared transaction %s', to_json(gid)), age(transaction), true
		FROM pg_prepared_xacts
		UNION ALL
		SELECT format('replication slot %I', slot_name), age(xmin), false FROM pg_replication_slots
	) snapshots (holder, behind, is_writer), (
		SELECT string_agg(CASE relname WHEN 'idem_letter' THEN 'letters' ELSE 'outgoing messages' END,
						  ' and ' ORDER BY relname)
		FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relname IN ('idem_letter', 'idem_outbox')
		  AND pg_stat_get_dead_tuples(oid) >= 10000
	) bloat (slowed)
	WHERE behind >= 1000 AND slowed IS NOT NULL
	-- Every snapshot is as old as the oldest open writer, so that is the one to name.
	ORDER BY behind DESC, is_writer IS NOT TRUE LIMIT 1
$$;

-- For each consumer, the lines in which every letter is held: how many have no note, and
-- since when the others have been waiting for a take.  STABLE gives it a single snapshot.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_lines()
RETURNS TABLE (consumer text, stuck bigint, since timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT c.name::text, count(*) FILTER (WHERE least(line.noted_at, every_line.noted_at) IS NULL),
		   min(greatest(line.noted_at, every_line.noted_at))
	FROM @private@.idem_consumer c,
		 LATERAL (SELECT max(noted_at) AS noted_at FROM @private@.idem_wakeup
				  WHERE consumer_id = c.consumer_id AND key IS NULL) every_line,
		 -- Grouping, unlike a join, stays fast whatever the statistics say.
		 LATERAL (SELECT coalesce(max(noted_at) FILTER (WHERE vacant), min(noted_at)) AS noted_at
				  FROM (SELECT key, noted_at, vacant FROM @private@.idem_wakeup WHERE consumer_id = c.consumer_id
						UNION ALL
						SELECT key, NULL, NULL FROM @private@._idem_sleeping_lines(c.consumer_id) key) keys
				  GROUP BY key HAVING bool_or(noted_at IS NULL)) line
	GROUP BY c.name;
END $$;

-- How many entries of idem_attention for unsent messages are being retried, and how many are parked.
-- The view itself would also group the untried ones, which can be far more.
CREATE OR REPLACE FUNCTION @private@._idem_count_failed_unsent(OUT retrying bigint, OUT parked bigint)
LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	attention_after interval := @private@._idem_attention_after();
BEGIN
	SELECT count(*) FILTER (WHERE is_parked IS NULL), count(is_parked) INTO retrying, parked
	FROM (SELECT bool_or(m.parked) AS is_parked FROM @private@.idem_outbox m
		  WHERE m.parked OR (failures > 0 AND held IS NULL AND moment - stored_at >= attention_after)
		  GROUP BY consumer_id, message_id) claims;
END $$;

-- The queues whose first message is held, and which have no timer to wake it.  That takes both
-- a lost wake-up and the loss of the queue's last message, as after a manual DELETE.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_queues() RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (
		SELECT count(*)
		FROM (SELECT consumer_id, ordering_key, stream, min(message_id::text) AS claim
			  FROM @private@.idem_outbox WHERE held
			  GROUP BY consumer_id, ordering_key, stream, coalesce(ordering_key, stream, message_id::text)
			  HAVING min(due_at) = 'infinity') q,
			 @private@._idem_front(q.consumer_id, q.ordering_key, q.stream, q.claim, 1) first
		WHERE first.held);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_retries(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET enable_seqscan = on SET jit = off AS $$
DECLARE
	overdue timestamptz := clock_timestamp() - interval '10 minutes';
	entries record;
	unsent record;
	lines record;
	stalled text;
	sleeping_queues bigint;
	failing text;
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_health_refusal();
	IF FOUND THEN
		RETURN;
	END IF;

	-- An effect that is overdue counts below, as an outgoing message.
	SELECT count(*) FILTER (WHERE entry = 'letter' AND state = 'retrying') AS retrying,
		   count(*) FILTER (WHERE state = 'parked') AS parked,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ')) AS unknown,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ') AND state = 'retrying') AS repeating,
		   array_agg(DISTINCT consumer) FILTER (
			   WHERE entry = 'letter' AND state = 'retrying' AND coalesce(due_at, since) < overdue) AS stalled
	INTO entries FROM @private@.idem_attention WHERE entry <> 'unsent';
	SELECT * INTO unsent FROM @private@._idem_count_failed_unsent();

	SELECT array_agg(consumer) FILTER (WHERE since < overdue) AS stalled, sum(stuck) AS stuck
	INTO lines FROM @private@._idem_count_sleeping_lines();

	status := 'ok';
	detail := format('Messages being retried: %s. Parked: %s.',
					 entries.retrying + unsent.retrying, entries.parked + unsent.parked);

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled FROM @private@.idem_consumer
	WHERE name = ANY (entries.stalled) OR name = ANY (lines.stalled);
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Retries have been due for over ten minutes for: %s.', detail, stalled);
		hint := format('SELECT * FROM %s.idem_backlog; '
					   '-- then start the application''s retry loop', @home@);
	END IF;
	IF lines.stuck > 0 THEN
		status := 'warning';
		detail := format('%s Keys whose first letter is held and will not be woken: %s.', detail, lines.stuck);
		hint := concat_ws(chr(10), format(
			'SELECT %1$s.idem_replay(consumer, array_agg(message_id::text)) FROM %1$s.idem_lines '
			'WHERE held GROUP BY consumer;', @home@), hint);
	END IF;

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled
	FROM @private@._idem_senders JOIN @private@.idem_consumer USING (consumer_id) WHERE due_at < overdue;
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Outgoing messages have been due for over ten minutes for: %s.', detail, stalled);
		hint := concat_ws(chr(10), hint, format(
			'SELECT consumer, unsent, unsent_due_at FROM %s.idem_backlog; '
			'-- then start the process that sends them, or find out why it is behind; '
			'only a runner or relay performs effects', @home@));
	END IF;
	sleeping_queues := @private@._idem_count_sleeping_queues();
	IF sleeping_queues > 0 THEN
		status := 'warning';
		detail := format('%s Outgoing queues whose first message is held and will not be woken: %s.',
						 detail, sleeping_queues);
		hint := concat_ws(chr(10), format(
			'UPDATE %s.idem_outbox SET due_at = now() WHERE held AND due_at = ''infinity'';', @home@), hint);
	END IF;

	-- These leave the status alone.  The inbox is working, and a readiness check that
	-- failed now would stop the very processes that retry.
	IF entries.unknown > 0 THEN
		detail := format('%s Side effects with an unknown outcome: %s, of which runners will repeat %s; '
						 'see idem_attention.', detail, entries.unknown, entries.repeating);
	END IF;
	SELECT 'Failures keep growing for: ' || string_agg(DISTINCT consumer, ', ' ORDER BY consumer) ||
		   '; see idem_failing_consumers.'
	INTO failing FROM @private@._idem_failing_consumers;
	detail := concat_ws(' ', detail, failing, @private@._idem_describe_old_snapshot());
	RETURN NEXT;
END $$;
$script$;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- A table stands for its view in the private schema.
	script := replace(script, '@private@.idem_', '@private@._idem_');
	script := replace(script, '@private@', 'idem_inbox_private');
	script := replace(script, '@citus@', 'idem_inbox_citus');
	script := replace(script, '@edition@', 'extension');
	script := replace(script, '@settings@',
		'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@index_order@', 'SET enable_sort = off SET enable_bitmapscan = off');
	script := replace(script, '@refuse_foreign_triggers@', 'idem_inbox_private._idem_require_usable()');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@oldest_table@', 'idem_generation_1');
	script := replace(script, '@letter_table@',
		$$(SELECT oid::regclass FROM pg_class WHERE relname = 'idem_letter' AND relnamespace = @home@)$$);
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@',
		$$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@owner@',
		$$(SELECT extowner::regrole FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg(format('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
								  FROM @schema@.idem_%s WHERE completed_at IS NULL', suffix), ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend
				   WHERE classid = 'pg_class'::regclass AND deptype = 'e'
					 AND objid = to_regclass(home || '.idem_attention')) THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);
	IF to_regclass('idem_inbox_private._idem_attention') IS NULL THEN
		EXECUTE format('CREATE VIEW idem_inbox_private._idem_attention AS
						SELECT consumer, state, since, due_at, entry FROM %s.idem_attention', home);
	END IF;

	-- Default privileges do not apply to private objects.
	FOR private IN
		SELECT o.name, concat_ws(', ', 'PUBLIC', (
			SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(o.acl) a
			WHERE a.grantee NOT IN (0, o.owner))) AS grantees
		FROM (SELECT 'SCHEMA ' || nspname, oid, nspowner, nspacl FROM pg_namespace
			  UNION ALL
			  SELECT 'FUNCTION ' || oid::regprocedure, pronamespace, proowner, proacl FROM pg_proc
			  UNION ALL
			  SELECT oid::regclass::text, relnamespace, relowner, relacl FROM pg_class
			 ) o(name, namespace, owner, acl)
		WHERE o.namespace = 'idem_inbox_private'::regnamespace
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', private.name, private.grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;

COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what a consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns on the guards if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';

--
-- Effects that a runner is going to repeat
--

CREATE FUNCTION idem_inbox_private._idem_request_launcher() RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_request_launcher' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_request_launcher() FROM PUBLIC;

CREATE FUNCTION idem_autostart_worker(enabled bool DEFAULT true) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	IF enabled IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'enabled must not be null';
	ELSIF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to start or stop the background worker',
			HINT = format('Call it as a superuser, or have a scheduler call %s.idem_maintain() every minute.', home);
	END IF;

	-- This loads the library, which defines the settings.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- Several instances of an application may migrate at once.  idem_setup() takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;
	EXECUTE format('ALTER DATABASE %I SET idem_inbox.autostart = %s', current_database(),
				   CASE WHEN enabled THEN 'on' ELSE 'off' END);
	PERFORM set_config('idem_inbox.autostart', enabled::text, false);

	IF current_setting('idem_inbox.max_consumers', true) IS NOT NULL THEN
		IF NOT enabled AND current_setting('idem_inbox.worker')::bool THEN
			RAISE WARNING 'the background worker goes on, because the library is preloaded'
			USING HINT = 'To stop it in all databases, turn idem_inbox.worker off and reload the configuration.';
		END IF;
	ELSIF enabled THEN
		IF NOT idem_inbox_private._idem_request_launcher() THEN
			RAISE WARNING 'no background worker slot is free'
			USING DETAIL = 'The claims of new sessions will try again. Until then, no record expires.',
				  HINT = 'The launcher and its worker need one slot of max_worker_processes each.';
		END IF;
	END IF;

	IF enabled AND NOT current_setting('idem_inbox.worker')::bool THEN
		RAISE WARNING 'the background worker is turned off'
		USING HINT = 'Turn idem_inbox.worker on and reload the configuration.';
	END IF;
END
$$;
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, has the background worker maintain this database on a server that does not preload the library. Error: 42501 for any other role';
REVOKE ALL ON FUNCTION idem_autostart_worker(bool) FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_health_maintenance(
	blocker text, remedy text, is_certain bool, last_error text
) RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	blocked text := 'Maintenance is blocked, so no record expires. ' || blocker;
	maintain text := format('SELECT %s.idem_maintain();', home);

	-- _idem_stall() has loaded the library, which defines these settings.
	naptime interval := current_setting('idem_inbox.naptime');
	worker_on bool := current_setting('idem_inbox.worker');
	preloaded bool := current_setting('idem_inbox.max_consumers', true) IS NOT NULL;
	autostarts bool := NOT preloaded AND current_setting('idem_inbox.autostart', true) IS NOT DISTINCT FROM 'on';
	has_worker bool := (preloaded OR autostarts) AND worker_on AND NOT pg_is_in_recovery();
	tolerance interval := 10 * naptime;

	ring record;
	is_late bool;
	has_launcher bool;
	table_spare int8;
	index_spare int8;
BEGIN
	BEGIN
		EXECUTE format($q$
			SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
				   max(subscription) AS subscription, max(waits_for) AS waits_for,
				   max(overdue) AS overdue, max(next_step) AS next_step
			FROM %s.idem_generation$q$, home) INTO ring;
	EXCEPTION WHEN lock_not_available THEN
		IF is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked, remedy;
		RETURN;
	END;

	IF ring.paused IS NOT NULL THEN
		detail := format('Maintenance is paused: %s.', rtrim(ring.paused, '.'));
		IF ring.subscription IS NULL THEN
			hint := format('SELECT %s.idem_maintain(); -- once the failed restore is repaired', home);
		ELSE
			SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
			INTO hint
			FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
			WHERE d.datname = current_database() AND s.subname = ring.subscription
			  AND NOT s.subenabled;
		END IF;
		status := CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END;
		RETURN NEXT;
		RETURN;
	END IF;

	-- The worker's error is no reason to warn while a scheduler does the job.
	is_late := ring.maintained_at IS NULL OR
		ring.maintained_at < clock_timestamp() - CASE WHEN last_error IS NULL THEN tolerance ELSE 2 * naptime END;

	status := 'ok';
	detail := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded AND NOT autostarts THEN
				'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain(), '
				'unless a superuser calls idem_autostart_worker().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.',
		CASE WHEN is_certain THEN blocker END);

	-- A step that is blocked after it has locked idem_ring still records that it ran.
	IF blocker IS NOT NULL AND (is_late OR is_certain AND (last_error IS NOT NULL OR ring.overdue > tolerance)) THEN
		status := 'warning';
		detail := blocked;
		hint := remedy;
	ELSIF is_late THEN
		status := 'warning';
		has_launcher := EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher');
		IF (preloaded OR autostarts) AND NOT worker_on THEN
			hint := E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();';
		ELSIF NOT has_worker THEN
			IF NOT preloaded AND NOT pg_is_in_recovery() THEN
				maintain := format('%s -- and schedule that, or call %s.idem_autostart_worker()', maintain, home);
			END IF;
		ELSIF (SELECT datistemplate FROM pg_database WHERE datname = current_database()) THEN
			detail := detail || ' The worker does not visit templates.';
			hint := format('ALTER DATABASE %I IS_TEMPLATE false; -- unless it is meant to be one', current_database());
		ELSIF NOT (SELECT datallowconn FROM pg_database WHERE datname = current_database()) THEN
			hint := format('ALTER DATABASE %I ALLOW_CONNECTIONS true;', current_database());
		ELSIF last_error = 'no background worker slot is free' OR preloaded AND NOT has_launcher THEN
			detail := detail || ' The launcher and its worker need one slot of max_worker_processes each.';
			hint := format('ALTER SYSTEM SET max_worker_processes = %s; -- then restart the server',
						   current_setting('max_worker_processes')::int4 + 2);
		ELSIF starts_with(last_error, 'default_transaction_read_only') THEN
			-- The worker connects as the bootstrap superuser, whose OID is fixed.
			hint := format('BEGIN READ WRITE; ALTER ROLE %s IN DATABASE %I SET default_transaction_read_only = off; %s COMMIT; '
						   '-- unless the database must stay unchanged', 10::regrole, current_database(), maintain);
			maintain := NULL;
		ELSIF last_error IS NOT NULL THEN
			-- What somebody has added to the tables, if the error names it.
			hint := (
				SELECT string_agg(command, E'\n' ORDER BY command)
				FROM (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I; -- the error names it', conrelid::regclass, conname), confrelid
					  FROM pg_constraint WHERE contype = 'f' AND strpos(last_error, '"' || conname || '"') > 0
					  UNION ALL
					  SELECT format('ALTER TABLE %s DISABLE TRIGGER %I; -- the error comes from its function',
									tgrelid::regclass, tgname), tgrelid
					  FROM pg_trigger
					  WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND strpos(last_error, tgfoid::regprocedure::text) > 0
					 ) addition(command, relation)
					 JOIN pg_extension e ON e.extname = 'idem_inbox' AND relation = ANY (e.extconfig));
			IF hint IS NULL THEN
				maintain := maintain || ' -- once the cause of the error is removed; the server''s log has its details';
			END IF;
		END IF;
		IF autostarts AND NOT has_launcher AND NOT pg_is_in_recovery() THEN
			detail := detail || ' The launcher is not running. A writing call starts it, if a slot of max_worker_processes is free.';
			hint := concat_ws(E'\n', hint, format('SELECT %s.idem_autostart_worker(); '
											   '-- if no slot is free, add two to max_worker_processes, and restart the server', home));
		END IF;
		hint := concat_ws(E'\n', hint, maintain);
	ELSIF ring.overdue > tolerance AND ring.waits_for ~ '^(prepared |transaction|replication |standby )' THEN
		-- Only a vacuum waits for these, which is no reason to end a backup or a report.
		status := 'warning';
		detail := format('A vacuum is %s overdue and waits for: %s. Claims and expiry go on, but idem_record grows.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT application_name, state, xact_start, query FROM pg_stat_activity WHERE pid = ' ||
				substring(ring.waits_for FROM '^transaction of pid ([0-9]+)') ||
				'; -- the vacuum follows when this transaction has ended',
			(SELECT format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', gid,
						   CASE WHEN database <> current_database() THEN 'in its own database; ' END)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('prepared transaction %L,', gid))
			 LIMIT 1),
			(SELECT format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good', slot_name)
			 FROM pg_replication_slots
			 WHERE ring.waits_for = 'replication slot ' || slot_name AND NOT active),
			'SELECT pid, application_name, client_addr FROM pg_stat_replication; '
			'-- the vacuum follows when the oldest query on the standby has ended');
	ELSIF ring.overdue > tolerance AND ring.next_step = 'pack' THEN
		status := 'warning';
		detail := format('Maintenance runs, but has had a backlog for %s, so records can outlive their retention.',
						 justify_hours(date_trunc('second', ring.overdue)));
		hint := format('DO %L; -- have a scheduled job do the same, or raise maintenance_work_mem',
					   format($q$BEGIN WHILE %s.idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END$q$, home));
	ELSIF NOT preloaded THEN
		detail := detail || ' The counters and the alert IdemInboxMessageFails need the library in shared_preload_libraries.';
	END IF;
	RETURN NEXT;

	-- A standby has no count of rows, and what a backlog fills is not spare.
	IF status <> 'ok' OR pg_is_in_recovery() OR ring.next_step <> 'expire' THEN
		RETURN;
	END IF;

	-- A row takes at most about 2 kB of the table, and as much of its index.  A vacuum counts
	-- the index's entries, whereas for the table it assumes rows on the pages that it skips.
	SELECT pg_relation_size(c.oid) - used, pg_indexes_size(c.oid) - used INTO table_spare, index_spare
	FROM pg_class c
		 JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary
		 JOIN pg_class pkey ON pkey.oid = i.indexrelid,
		 int8(2048 * (pkey.reltuples + pg_stat_get_ins_since_vacuum(c.oid))) used
	WHERE c.relnamespace = home AND c.relname = 'idem_record';
	status := 'warning';
	IF table_spare > pg_size_bytes('128 MB') THEN
		detail := format('Table idem_record has at least %s of unused space from a backlog, which maintenance cannot return while claims overlap.',
						 pg_size_pretty(table_spare));
		-- VACUUM FULL cannot run in a transaction, so its timeout would stay on a pooled connection.
		hint := format('BEGIN; SET LOCAL lock_timeout = ''2s''; CLUSTER %s.idem_record USING idem_record_pkey; COMMIT; '
					   '-- claims wait while it copies the remaining rows', home);
		RETURN NEXT;
	ELSIF index_spare > pg_size_bytes('64 MB') THEN
		detail := format('The indexes of idem_record have at least %s of unused space from a backlog, which each vacuum reads.',
						 pg_size_pretty(index_spare));
		hint := format('REINDEX TABLE CONCURRENTLY %s.idem_record;', home);
		RETURN NEXT;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	-- The worker connects as the bootstrap superuser, whose OID is fixed.
	worker_role CONSTANT regrole := 10;
	-- The setting can be slightly longer than idem_set_retention() allows.
	storable CONSTANT interval := '68 years';
	retention interval;
	source text;
	configured interval;
	minimum interval;
	of_session interval;	-- the setting, even if it is below the minimum
	longest interval;
	of_worker interval;
	safe interval;
	entry record;
	previous_role oid;
	store text;
	set_clause text;
	lengthen_setting text;
	shorter text[];			-- the settings that undercut the stored value
	scopes text[];			-- how the statement that lengthens each one begins
BEGIN
	EXECUTE format('SELECT retention, retention_source, configured_retention, min_retention
					FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source, configured, minimum;
	-- A restore can bring a shorter value than the minimum.
	IF configured < minimum THEN
		configured := minimum;
	END IF;
	of_session := (SELECT justify_hours(make_interval(secs => setting::int)) FROM pg_settings WHERE name = 'idem_inbox.retention');
	longest := retention;
	status := 'warning';

	-- Maintenance may run as another role, or in a newer session.  Of a role's
	-- settings, the one for this database comes first and wins.
	FOR entry IN
		SELECT s.setrole, d.datname, m[1] AS name, m[2] AS value,
			   round(amount[1]::numeric * extract(epoch FROM ('1' || COALESCE(amount[2], 's'))::interval)) AS seconds
		FROM pg_db_role_setting s
			 LEFT JOIN pg_database d ON d.oid = s.setdatabase,
			 unnest(s.setconfig) item,
			 regexp_match(item, '^(idem_inbox[.][^=]*)=(.*)') m,
			 regexp_match(m[2], '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') amount
		WHERE (s.setdatabase = 0 OR d.datname = current_database())
		  AND lower(m[1]) NOT IN (SELECT name FROM pg_settings WHERE name <> 'idem_inbox.retention')
		ORDER BY s.setrole, s.setdatabase DESC
	LOOP
		-- Unless the library is loaded, ALTER DATABASE and ALTER ROLE accept any name and value.
		IF lower(entry.name) <> 'idem_inbox.retention' OR entry.seconds BETWEEN 1 AND 2147483647 IS NOT TRUE THEN
			detail := format('The setting %s = %L is not valid, and is ignored.', entry.name, entry.value);
			hint := format('ALTER ROLE %s%s RESET %I; -- if it was meant as a retention, call idem_set_retention()',
						   COALESCE(NULLIF(entry.setrole, 0)::regrole::text, 'ALL'),
						   ' IN DATABASE ' || quote_ident(entry.datname), entry.name);
			RETURN NEXT;
		ELSIF entry.setrole IS DISTINCT FROM previous_role AND
			  (entry.setrole = 0 OR has_function_privilege(entry.setrole, home || '.idem_maintain()', 'EXECUTE')) THEN
			previous_role := entry.setrole;
			longest := GREATEST(longest, justify_hours(make_interval(secs => entry.seconds)));
			-- A role's settings apply only to the sessions that log in as that role.
			IF make_interval(secs => entry.seconds) < COALESCE(configured, minimum) AND
			   (entry.setrole IN (0, worker_role) OR (SELECT rolcanlogin FROM pg_roles WHERE oid = entry.setrole)) THEN
				shorter := shorter || format('%s for %s', entry.value,
											 COALESCE('role ' || NULLIF(entry.setrole, 0)::regrole, 'this database'));
				scopes := scopes || concat('ALTER ', 'ROLE ' || NULLIF(entry.setrole, 0)::regrole || ' IN ');
			END IF;
			IF entry.setrole = worker_role THEN
				of_worker := GREATEST(justify_hours(make_interval(secs => entry.seconds)), minimum);
			END IF;
		END IF;
	END LOOP;

	safe := LEAST(GREATEST(longest, configured), storable);
	IF safe < '1 hour' THEN
		safe := '14 days';
	END IF;
	store := format('SELECT %s.idem_set_retention(%L);', home, safe);
	-- A year counts as 360 days in a retention, but as 365.25 in an epoch.
	set_clause := format('DATABASE %I SET idem_inbox.retention = ''%ss'';', current_database(),
						 floor(extract(epoch FROM safe - extract(year FROM safe) * interval '5.25 days')));
	IF retention < safe AND source IN ('configuration file', 'command line', 'global', 'database') THEN
		lengthen_setting := 'ALTER ' || set_clause;
	END IF;

	detail := format('The retention is %s (source: %s).%s', retention, source, ' The minimum is ' || minimum || '.');
	IF source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := store;
	ELSIF retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := CASE
			WHEN source = 'idem_set_retention' THEN store || ' -- or your longest redelivery delay'
			WHEN lengthen_setting IS NULL THEN '-- Lengthen idem_inbox.retention where this role or session sets it.'
			ELSE concat_ws(' ', lengthen_setting, store, '-- or your longest redelivery delay, in both')
		END;
	ELSIF LEAST(longest, storable) > configured THEN
		detail := detail || format(' idem_inbox.retention is set to %s, but idem_set_retention() has stored only %s, '
								   'which applies if a dump, a failover or pg_upgrade loses the setting.', longest, configured);
		hint := store || ' -- unless the setting is temporary';
	ELSE
		status := 'ok';
		hint := NULL;
	END IF;
	RETURN NEXT;

	status := 'warning';
	IF of_session < COALESCE(configured, minimum) AND source IN ('configuration file', 'command line') THEN
		shorter := shorter || format('%s for the server', of_session);
		scopes := scopes || 'ALTER '::text;
	END IF;
	IF shorter IS NOT NULL THEN
		detail := format(CASE WHEN minimum = COALESCE(configured, minimum)
							  THEN 'Only the minimum keeps records for %s, because idem_inbox.retention is %s.'
							  ELSE 'idem_set_retention() has stored %s, but records can expire earlier, because idem_inbox.retention is %s.' END,
						 COALESCE(configured, minimum), array_to_string(shorter, ' and '));
		hint := concat_ws(' ', (SELECT string_agg(scope || set_clause, ' ') FROM unnest(scopes) scope), store,
						  '-- unless the shorter value is meant; then store that');
		RETURN NEXT;
	END IF;

	IF of_worker IS NOT NULL AND (LEAST(of_worker, storable) IS DISTINCT FROM configured OR lengthen_setting IS NOT NULL) AND
	   (current_setting('idem_inbox.max_consumers', true) IS NOT NULL OR current_setting('idem_inbox.autostart', true) = 'on') AND
	   current_setting('idem_inbox.worker')::bool THEN
		detail := format('The worker applies a retention of %s, from a setting of role %s that other roles do not see.',
						 of_worker, worker_role);
		hint := concat_ws(' ', CASE WHEN of_worker < safe THEN format('ALTER ROLE %s IN %s', worker_role, set_clause) END,
						  lengthen_setting, store);
		RETURN NEXT;
	END IF;

	IF has_table_privilege('pg_file_settings', 'SELECT') AND
	   has_function_privilege('pg_show_all_file_settings()', 'EXECUTE') THEN
		RETURN QUERY
			SELECT 'warning', format('The setting %s = %L is not valid, and is ignored.', f.name, f.setting),
				   format('-- Correct line %s of %s, and reload.', f.sourceline, f.sourcefile)
			FROM pg_file_settings f
			WHERE f.name = 'idem_inbox.retention' AND f.error IS NOT NULL;
	END IF;
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';

REVOKE ALL ON FUNCTION idem_set_min_retention(interval) FROM PUBLIC;

--
-- What this edition provides for schema/shared/69_min_retention.sql
--
-- The minimum is a row of idem_manifest, where no load replaces or rejects it.
--
CREATE FUNCTION idem_inbox_private._idem_lock_min_retention() RETURNS interval LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	minimum interval;
BEGIN
	-- The lock is the one that maintenance takes.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	EXECUTE format($q$
		SELECT max(retention) FROM %s.idem_manifest WHERE relation = 'idem_record' AND kind = 'min_retention'$q$, home)
	INTO minimum;
	PERFORM idem_inbox_private._idem_check_not_rewritten('{idem_manifest}');
	RETURN minimum;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_lock_min_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_store_min_retention(minimum interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	longest interval;
BEGIN
	EXECUTE format($q$
		DELETE FROM %s.idem_manifest WHERE relation = 'idem_record' AND kind = 'min_retention'$q$, home);
	IF minimum IS NULL THEN
		RETURN;
	END IF;
	EXECUTE format($q$
		INSERT INTO %s.idem_manifest (stamp, kind, relation, retention) VALUES (1, 'min_retention', 'idem_record', $1)$q$, home)
	USING minimum;

	-- Loading the library defines the setting.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- Store it as the retention too, unless that would shorten anything.  The first stored value
	-- replaces the default and what maintenance has remembered, and outlives a longer setting.
	EXECUTE format($q$
		SELECT COALESCE(max(r.configured_retention), GREATEST(
			max(r.retention),
			(SELECT max(retention) FROM %1$s.idem_manifest WHERE relation = 'idem_ring'),
			(SELECT make_interval(secs => GREATEST(boot_val::int, setting::int))
			 FROM pg_settings WHERE name = 'idem_inbox.retention')))
		FROM %1$s.idem_ring r$q$, home)
	INTO longest;
	IF minimum >= longest THEN
		EXECUTE format('SELECT %s.idem_set_retention($1)', home) USING minimum;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_store_min_retention(interval) FROM PUBLIC;

-- This session's retention, and the settings that can give maintenance another one.
CREATE FUNCTION idem_inbox_private._idem_describe_retention(OUT description text, OUT caveat text)
LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	retention interval;
	source text;
	settings text;
BEGIN
	EXECUTE format('SELECT retention, retention_source FROM %s.idem_generation LIMIT 1', home) INTO retention, source;
	SELECT string_agg(format('%s for %s', substr(item, strpos(item, '=') + 1),
							 COALESCE('role ' || NULLIF(s.setrole, 0)::regrole, 'database ' || quote_ident(d.datname), 'all roles')),
					  ', ' ORDER BY s.setrole, s.setdatabase)
	INTO settings
	FROM pg_db_role_setting s LEFT JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) item
	WHERE (s.setdatabase = 0 OR d.datname = current_database()) AND starts_with(item, 'idem_inbox.retention=');

	description := retention;
	IF source NOT IN ('default', 'stored', 'idem_set_retention') THEN
		description := format('%s, from idem_inbox.retention (source: %s)', retention, source);
	ELSIF settings IS NULL THEN
		RETURN;
	END IF;
	caveat := concat('Its own session can have another idem_inbox.retention.', ' That setting is ' || settings || '.');
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_describe_retention() FROM PUBLIC;

CREATE OR REPLACE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   pg_catalog.max(r.retention) AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
				WHERE f.relation OPERATOR(pg_catalog.=) 'idem_record'
				  AND f.kind OPERATOR(pg_catalog.=) 'min_retention') AS min_retention,
			   pg_catalog.max(r.paused) AS paused,
			   pg_catalog.max(r.packed_records) AS packed_records
		FROM idem_ring r
	), retention AS (
		-- The rule of consumer/database_retention.c.
		SELECT GREATEST(c.retention, ring.min_retention) AS retention, c.source
		FROM ring, pg_catalog.pg_settings s, LATERAL (VALUES
			(pg_catalog.make_interval(secs => s.setting::pg_catalog.int4), s.source, false),
			(ring.configured_retention, 'idem_set_retention', true),
			(ring.min_retention, 'idem_set_min_retention', true),
			(GREATEST(ring.retention, (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
									   WHERE f.relation OPERATOR(pg_catalog.=) 'idem_ring')), 'stored', true)
		) c(retention, source, is_stored)
		WHERE s.name OPERATOR(pg_catalog.=) 'idem_inbox.retention'
		  AND (NOT c.is_stored OR s.source OPERATOR(pg_catalog.=) 'default')
		  AND c.retention IS NOT NULL
		ORDER BY c.source OPERATOR(pg_catalog.<>) 'idem_set_retention', c.retention DESC, c.is_stored,
				 c.source OPERATOR(pg_catalog.=) 'stored'
		LIMIT 1
	), subscription AS (
		SELECT s.subname
		FROM pg_catalog.pg_extension e
			 JOIN pg_catalog.pg_subscription_rel r ON r.srrelid OPERATOR(pg_catalog.=) ANY (e.extconfig)
			 JOIN pg_catalog.pg_class c
			   ON c.oid OPERATOR(pg_catalog.=) r.srrelid AND c.relkind OPERATOR(pg_catalog.=) 'r'
			 JOIN pg_catalog.pg_subscription s ON s.oid OPERATOR(pg_catalog.=) r.srsubid
			 JOIN pg_catalog.pg_database d ON d.oid OPERATOR(pg_catalog.=) s.subdbid
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
		  AND d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()
		ORDER BY s.subname
		LIMIT 1
	), pause AS (
		SELECT COALESCE((SELECT pg_catalog.format('the tables belong to subscription %I', s.subname)
						 FROM subscription s), ring.paused) COLLATE pg_catalog."default" AS reason
		FROM ring
	), member AS (
		SELECT 'idem_record'::pg_catalog.regclass AS name, 'current' AS role,
			   (SELECT pg_catalog.max(s.packed_at) FROM idem_segments s) AS last_packed_at,
			   NULL::pg_catalog.interval AS age,
			   pg_catalog.pg_stat_get_live_tuples('idem_record'::pg_catalog.regclass) AS records,
			   pg_catalog.pg_total_relation_size('idem_record') AS bytes
		UNION ALL
		SELECT 'idem_history_block', 'previous', pg_catalog.max(s.packed_at), pg_catalog.max(s.max_age),
			   pg_catalog.sum(s.records)::pg_catalog.int8,
			   pg_catalog.pg_total_relation_size('idem_history_block') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_filter') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_segment')
		FROM idem_segments s
		HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0
		UNION ALL
		SELECT old.name, 'draining', NULL, NULL,
			   pg_catalog.pg_stat_get_live_tuples(old.name), pg_catalog.pg_total_relation_size(old.name)
		FROM (VALUES ('idem_generation_1'::pg_catalog.regclass), ('idem_generation_2'),
					 ('idem_generation_3'), ('idem_kept')) old(name)
		WHERE pg_catalog.pg_relation_size(old.name) OPERATOR(pg_catalog.>) 0
	), holder AS (
		-- A transaction id, in any database, holds back every snapshot and standby
		-- that has seen it running.  So those come last, as they may be innocent.
		SELECT pg_catalog.format('transaction of pid %s, open for %s', a.pid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.xact_start)) AS name,
			   pg_catalog.age(x.id) AS age, x.rank, a.xact_start AS since, a.pid
		FROM pg_catalog.pg_stat_activity a,
			 LATERAL (VALUES (a.backend_xid, 1), (a.backend_xmin, 3)) x(id, rank)
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (x.rank OPERATOR(pg_catalog.=) 1 OR a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_vacuum v WHERE v.pid OPERATOR(pg_catalog.=) a.pid)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.age(p.transaction), 1, p.prepared, NULL
		FROM pg_catalog.pg_prepared_xacts p
		UNION ALL
		SELECT pg_catalog.format('replication slot %s', s.slot_name COLLATE pg_catalog."default"), pg_catalog.age(s.xmin), 2, NULL, NULL
		FROM pg_catalog.pg_replication_slots s
		UNION ALL
		SELECT pg_catalog.format('standby of WAL sender %s', r.pid), pg_catalog.age(a.backend_xmin), 2, NULL, NULL
		FROM pg_catalog.pg_stat_replication r JOIN pg_catalog.pg_stat_activity a ON a.pid OPERATOR(pg_catalog.=) r.pid
		WHERE a.datid IS NULL
	), vacuumed AS (
		SELECT c.oid, c.xmax
		FROM pg_catalog.pg_class c
		WHERE c.oid OPERATOR(pg_catalog.=) ANY (ARRAY(
			SELECT pg_catalog.unnest(ARRAY[i.indrelid, i.indexrelid]) FROM pg_catalog.pg_index i
			WHERE i.indrelid OPERATOR(pg_catalog.=) 'idem_record'::pg_catalog.regclass))
	), vacuum_holder AS (
		-- Who has locked idem_record or an index against a vacuum, or changed its row in pg_class.
		SELECT h.name
		FROM pg_catalog.pg_locks l JOIN holder h ON h.pid OPERATOR(pg_catalog.=) l.pid
		WHERE l.granted AND l.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (l.transactionid IS NOT NULL AND l.transactionid OPERATOR(pg_catalog.=) ANY (SELECT v.xmax FROM vacuumed v) OR
			   l.mode OPERATOR(pg_catalog.=) 'ShareUpdateExclusiveLock' AND
			   l.relation OPERATOR(pg_catalog.=) ANY (SELECT v.oid FROM vacuumed v) AND
			   l.database OPERATOR(pg_catalog.=) (SELECT d.oid FROM pg_catalog.pg_database d
												  WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()))
	)
	SELECT m.name AS relation,
		   m.role,
		   CASE m.role WHEN 'current' THEN COALESCE(m.last_packed_at, ring.opened_at) END AS opened_at,
		   CASE m.role WHEN 'previous' THEN m.last_packed_at END AS sealed_at,
		   CASE m.role WHEN 'current' THEN ring.counted_at OPERATOR(pg_catalog.-)
										   LEAST(ring.counted_at, COALESCE(m.last_packed_at, ring.opened_at))
					   ELSE m.age END AS age,
		   m.records AS rows_estimate,
		   m.bytes,
		   n.step AS next_step,
		   CASE
			   WHEN n.step IS NOT NULL AND pause.reason IS NOT NULL THEN
				   pg_catalog.format('paused: %s', pause.reason)
			   WHEN s.blocker IS NOT NULL AND (s.is_certain OR s.last_error IS NOT NULL) THEN s.blocker
			   WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN
				   pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN n.older_than IS NOT NULL THEN
				   COALESCE((SELECT h.name FROM holder h
							 WHERE h.age OPERATOR(pg_catalog.>=) pg_catalog.age(n.older_than::pg_catalog.xid)
							 ORDER BY h.rank, h.age DESC, h.since LIMIT 1),
							pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN n.step OPERATOR(pg_catalog.=) 'vacuum' THEN
				   COALESCE((SELECT h.name FROM vacuum_holder h LIMIT 1), 'the next maintenance run')
			   WHEN n.step IS NOT NULL THEN 'the next maintenance run'
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   (SELECT pg_catalog.justify_hours(r.retention) FROM retention r) AS retention,
		   (SELECT r.source FROM retention r) AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue,
		   CASE WHEN EXISTS (SELECT FROM subscription) THEN ring.packed_records END AS publisher_records,
		   s.last_error,
		   ring.configured_retention,
		   ring.min_retention
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current'
		 LEFT JOIN idem_inbox_private._idem_stall() s ON m.role OPERATOR(pg_catalog.=) 'current';
COMMENT ON VIEW idem_generation IS
'where records are stored, with estimated rows and bytes. role: current (recent and unfinished records; this row also shows the next maintenance step and what it waits for), previous (packed history; age is that of its oldest record) or draining (a table of an older version that maintenance is emptying)';
COMMENT ON COLUMN idem_generation.overdue IS
'how long the next step has been waiting, or a backlog has lasted';
COMMENT ON COLUMN idem_generation."table" IS
'the same as relation, under its name in the first release';
COMMENT ON COLUMN idem_generation.retention IS
'the retention that maintenance applies with this session''s settings';
COMMENT ON COLUMN idem_generation.retention_source IS
'the source of idem_inbox.retention as in pg_settings, or else idem_set_retention or idem_set_min_retention, or stored if an earlier, longer setting is stored with the data';
COMMENT ON COLUMN idem_generation.paused IS
'why maintenance stands still until an operator acts; normally NULL';
COMMENT ON COLUMN idem_generation.subscription IS
'the subscription that writes the extension''s tables, if any';
COMMENT ON COLUMN idem_generation.publisher_records IS
'on a subscriber, how many packed records the publisher has';
COMMENT ON COLUMN idem_generation.last_error IS
'why the background worker could not maintain the database at its last visit; normally NULL';
COMMENT ON COLUMN idem_generation.configured_retention IS
'what idem_set_retention() has stored, if anything';
COMMENT ON COLUMN idem_generation.min_retention IS
'what idem_set_min_retention() has stored, if anything; it applies if the source has a shorter value';

CREATE OR REPLACE FUNCTION idem_set_retention(retention interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	minimum interval;
	override record;
BEGIN
	-- This also locks idem_ring.
	minimum := idem_inbox_private._idem_check_new_retention(retention);
	EXECUTE format($q$
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring SET configured_retention = $1 WHERE only_row$q$, home)
	USING retention;
	-- An inserted row replaces the state.
	PERFORM idem_inbox_private._idem_check_not_rewritten('{idem_ring}');

	-- Loading the library defines the setting.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- A value for the database may be newer than this session.  It may also be
	-- invalid, if it was stored before the library was loaded.
	FOR override IN
		WITH of_database(value) AS (
			SELECT substr(item, strpos(item, '=') + 1)
			FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) item
			WHERE d.datname = current_database() AND s.setrole = 0
			  AND starts_with(item, 'idem_inbox.retention=')
		)
		SELECT current_setting(name) AS value, source FROM pg_settings
		WHERE name = 'idem_inbox.retention' AND source NOT IN ('default', 'database')
		  AND GREATEST(setting::interval, minimum) <> retention
		  AND (source <> 'configuration file' OR NOT EXISTS (SELECT FROM of_database))
		UNION ALL
		SELECT value, 'database' FROM of_database
		WHERE GREATEST(substring(value FROM '^[0-9]{1,9} *(?:s|min|h|d)?$')::interval, minimum) IS DISTINCT FROM retention
		LIMIT 1
	LOOP
		RAISE WARNING 'the setting idem_inbox.retention overrides the stored retention'
		USING DETAIL = format('It is %s (source: %s).', override.value, override.source),
			  HINT = 'Give the setting the same value, for this database only. Resetting it can uncover a shorter value, or shorten another database''s retention.';
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least; in the extension, the setting idem_inbox.retention overrides it';

--
-- Noticing that a copy of the database has lost the guards.
--
-- They are settings of the database, which a template or a plain dump leaves behind.  So a row of
-- idem_manifest, which every copy gets, says that they were on, and in which database.  Without
-- the latter, a copy would look like an original whose guards were reset on purpose.
--
CREATE FUNCTION idem_inbox_private._idem_database_stamp() RETURNS int8
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	SELECT system_identifier # oid::int8 FROM pg_control_system(), pg_database WHERE datname = current_database()
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_database_stamp() FROM PUBLIC;

-- Notes that the guards are on, or else that idem_setup() was told to do without them.
CREATE FUNCTION idem_inbox_private._idem_note_guards(is_declined bool) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	this_database int8 := idem_inbox_private._idem_database_stamp();
	choice text;
	is_noted bool;
BEGIN
	IF EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
			   WHERE d.datname = current_database() AND s.setrole = 0
				 AND s.setconfig @> '{idem_inbox.lone_claim=error, idem_inbox.auto_register=off, idem_inbox.require_finish=on}') THEN
		choice := 'guards_on';
	ELSIF is_declined THEN
		choice := 'guards_off';
	ELSE
		RETURN;
	END IF;

	-- An INSERT makes every session look up its consumers again.
	EXECUTE format($q$SELECT bool_and(stamp = $1 AND kind = $2) FROM %s.idem_manifest WHERE relation = 'pg_database'$q$, home)
	INTO is_noted USING this_database, choice;
	IF is_noted IS NOT TRUE THEN
		EXECUTE format($q$
			DELETE FROM %1$s.idem_manifest WHERE relation = 'pg_database';
			INSERT INTO %1$s.idem_manifest (stamp, kind, relation) VALUES ($1, $2, 'pg_database')$q$, home)
		USING this_database, choice;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_note_guards(bool) FROM PUBLIC;

-- A copy has made its own choice if it has a note, or any of the settings.  Nobody claims on a subscriber.
CREATE FUNCTION idem_inbox_private._idem_guard_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql
AS $$
DECLARE
	inbox record;
	is_copy bool;
BEGIN
	SELECT extnamespace::regnamespace AS home, extowner::regrole AS owner, extconfig AS tables, d.oid AS database INTO inbox
	FROM pg_extension, pg_database d WHERE extname = 'idem_inbox' AND d.datname = current_database();
	EXECUTE format($q$
		SELECT bool_or(kind = 'guards_on') AND bool_and(stamp <> $1)
		FROM %s.idem_manifest WHERE relation = 'pg_database'$q$, inbox.home)
	INTO is_copy USING idem_inbox_private._idem_database_stamp();
	RETURN QUERY
	SELECT 'warning', 'The guards are off, although they were on in the database that this one was copied from.',
		   format('-- As role %s, repeat your call of %s.idem_setup() with guards => true, or with guards => false to do without them.',
				  inbox.owner, inbox.home)
	WHERE is_copy AND current_setting('idem_inbox.require_finish', true) IS DISTINCT FROM 'on'
	  AND NOT EXISTS (SELECT FROM pg_db_role_setting s, unnest(s.setconfig) setting
					  WHERE s.setdatabase = inbox.database AND s.setrole = 0
						AND setting ~* '^idem_inbox[.](lone_claim|auto_register|require_finish)=')
	  AND NOT EXISTS (SELECT FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
					  WHERE s.subdbid = inbox.database AND r.srrelid = ANY (inbox.tables));
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_guard_findings() FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_health_triggers()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT * FROM idem_inbox_private._idem_trigger_findings()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_foreign_key_findings()
	UNION ALL
	SELECT * FROM idem_inbox_private._idem_guard_findings()
$$;
COMMENT ON FUNCTION idem_health_triggers() IS
'internal: for idem_health(), triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, harmful foreign keys, and guards that a copy has lost';

COMMENT ON TABLE idem_manifest IS
'the name, id and retention of each consumer, and the retention of the inbox; shows whether a load agrees with idem_consumer. Written by the extension';
COMMENT ON COLUMN idem_manifest.kind IS
'state, or removed for a consumer that is gone but has left rows; min_retention; guards_on or guards_off; other kinds are ignored';
COMMENT ON COLUMN idem_manifest.stamp IS
'for guards_on and guards_off, identifies the database in which the row was written';
COMMENT ON COLUMN idem_manifest.row_count IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.hops IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.adopted IS
'unused; dumps of version 1.1 have this column';

SELECT idem_inbox_private._idem_note_guards(false);

COMMENT ON FUNCTION idem_invalidate() IS
'internal: a trigger that invalidates what backends have cached of this table';
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'advanced: creates a consumer or changes its policy; NULL leaves a value unchanged. owner: the role whose members may act for it. renew: whether a duplicate restarts the retention. Errors: 42501 unless the caller belongs to both the old and the new owner, 42704 for an unknown role';
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'advanced: for operators, waits for open claims, then removes a consumer; its records are hidden, and expire as usual. unfinished: also forget its unfinished records. Errors: 42704 for an unknown consumer, 55000 if it has unfinished records or unsent messages';
COMMENT ON FUNCTION idem_replace_ring() IS
'internal: a trigger that replaces the existing row with an inserted one';
COMMENT ON FUNCTION idem_text_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'internal: unused; dumps of older versions may grant it';
COMMENT ON FUNCTION idem_clock() IS
'internal: the current time, for the view idem_inbox';
COMMENT ON FUNCTION idem_records_handler() IS
'internal: the foreign-data wrapper behind the view idem_inbox';
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: the size of history''s filters in bytes, as generation 2, which is ready if there are any; the other generations are off';
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: for generation 2, whether the filters say that history has no record of the message; false for 1 and 3, and without history. Error: 22023 for another generation';
COMMENT ON FUNCTION idem_check() IS
'advanced: reads all of history and reports missing or damaged rows, and records that a lookup would not find; no row means that all is well';
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'core: claims a message for a consumer in the transaction that does the work; do that work only if the outcome is claimed. fingerprint: see idem_fingerprint(). max_wait: how long to wait for another transaction that holds the message. Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer if auto_register is off, 42501 for another owner''s consumer, 25006 when read-only, 40001 if the transaction must be retried';
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'advanced: claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'advanced: claims a batch as idem_claim() would, and returns a row for each element, in the order given. It locks in key order, so overlapping batches of one consumer do not deadlock. max_wait covers the whole call. Errors: 22004 for a NULL id, 2202E for multidimensional arrays or different lengths, else as idem_claim()';
COMMENT ON FUNCTION idem_claims() IS
'advanced: the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
COMMENT ON FUNCTION idem_require_claim() IS
'advanced: a row or statement trigger that refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'advanced: withdraws a claim of this transaction, so that the message is processed when redelivered; false if there is no such claim. Roll its work back to a savepoint first';
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'core: completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, otherwise as idem_claim()';
COMMENT ON FUNCTION idem_finish(jsonb) IS
'advanced: completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'advanced: starts a two-phase record for a side effect outside the database, and returns the outcome and the attempt number, which is the fencing token of further calls. Call it in FROM, because (idem_begin(...)).* calls it twice. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'advanced: restarts the lease of an attempt, and returns its end. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'advanced: returns the next attempt number to exactly one caller once a lease has expired, and otherwise NULL. Errors: as idem_claim()';
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'advanced: takes over the oldest records whose leases have expired, skipping locked ones. claimed_by describes the previous holder';
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'advanced: ends an attempt whose side effect certainly did not happen, so that the message can be claimed again; false if none is in progress. Errors: 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'advanced: whether a completed record of the message has committed; use it before idem_claim(), never instead of it. Works on a hot standby';
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'advanced: the record of a message, or no row. state: completed, in_progress, needs_reconciliation or abandoned. Works on a hot standby';
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'advanced: the result stored with a completed record, or NULL. Works on a hot standby';
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'advanced: adds a completed record from another inbox; false if the message already has one. The retention counts from the import. Errors: 22008 if received_at is infinite, else as idem_claim()';
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'advanced: for operators, forgets a record, so that its message is processed again; false if there is none';
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 if both received_from and message_ids are NULL';
COMMENT ON FUNCTION idem_fingerprint(jsonb) IS
'core: a 16-byte digest of a payload that ignores key order, whitespace and number formatting';
COMMENT ON FUNCTION idem_fingerprint(text) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(bytea) IS
'core: 16-byte digest (of SHA-256) of a payload, exact to the byte';
COMMENT ON FUNCTION idem_fingerprint(json) IS
'core: the fingerprint of the payload converted to jsonb';
COMMENT ON FUNCTION idem_cloudevent_id(jsonb) IS
'advanced: the message id of a CloudEvent: source and id as a JSON array, which together identify the event (CloudEvents 1.0, "id"). Error: 22023 if either is missing or empty';
COMMENT ON FUNCTION idem_short_id(text) IS
'advanced: the id unchanged or, if it exceeds 1024 bytes, its SHA-256 digest; apply it exactly once in every call';
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'core: stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 23505 if a message with the same id_name is unsent, 54000 for a body above 16 MB or headers above 1 MB';
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'advanced: as idem_send(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) IS
'advanced: stores an outgoing message without a claim, and returns its id; those with the same ordering_key leave in order';
COMMENT ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) IS
'advanced: as idem_enqueue(), with a body that is stored in UTF-8';
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'superseded: use idem_unsent_ready(). Returns the unsent messages of a claim, but ignores parking, relays and streams';
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'advanced: the committed, unsent messages of a claim in order, up to the first that is parked or left to a relay; for a stream position, those of earlier positions come first';
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'advanced: leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'advanced: extends the leases of these tries, and returns the ids that the caller still holds';
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'advanced: gives leases back without counting a failure, and returns how many';
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'advanced: ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current';
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'advanced: deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
COMMENT ON FUNCTION idem_unsent_age(text) IS
'advanced: the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
COMMENT ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) IS
'advanced: whether a take would find a stored message, or a lease an outgoing one; locked and leased messages do not count';
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'advanced: takes a consumer''s due messages in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'advanced: records why a message could not be published, and parks it if retry is false; false if the id is unknown';
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'superseded: use idem_unsent_take(). Locks a consumer''s oldest unsent messages until the commit, and ignores failures and streams';
COMMENT ON FUNCTION idem_separate_decisions() IS
'internal: a trigger that moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'advanced: stores a message as parked, so that its copies are duplicates and idem_attention lists it; false if it already has a record. Errors: 22004 without a reason, else as idem_claim()';
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'advanced: dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'superseded: use idem_settle(). Applies complete, abandon, forget or dismiss to whichever entries a message has in idem_attention; true if anything changed';
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'superseded: use idem_retry_take(). Takes due dead letters without a lease, and so does not notice a process that died';
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'advanced: claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. max_wait and errors: as idem_claim()';
COMMENT ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) IS
'advanced: idem_claim_position() for pipelines: returns claimed or raises an error. Errors: ID001 duplicate (acknowledge), ID002 busy, ID006 out of order (retry later), 55000 instead of ID001 if this transaction has moved the stream (redeliver)';
COMMENT ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) IS
'advanced: claims strictly ascending positions of one stream with a single write, and returns the outcome of each. after: the position before the first. Errors: 22023 if they do not ascend, 2202E for a multidimensional array, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) IS
'advanced: dead-letters a position that always fails. claimed: the stream moves past it, and idem_attention lists it as stream@position; duplicate, out_of_order: nothing changes. Errors: 22004 without a reason, otherwise as idem_claim_position()';
COMMENT ON FUNCTION idem_position(text, text) IS
'advanced: the last claimed position of a stream, or NULL; resume reading after it. Works on a hot standby';
COMMENT ON FUNCTION idem_import_position(text, int8, text) IS
'advanced: for a migration, marks this position and all earlier ones as processed, without a claim. False if the stream has already reached it; never moves a stream back';
COMMENT ON FUNCTION idem_rewind(text, int8, text) IS
'advanced: for operators, lets this position and all later ones be claimed again; 0 removes the stream. False if the stream has not reached the position. Recorded in idem_resolution';
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL cause, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_undo_dismissal(text, timestamptz) IS
'advanced: for operators, reopens the letters of one row of idem_dismissals, records that in idem_resolution, and returns how many. Errors: 22004 for a NULL time, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'advanced: for operators, replaces the body or the headers of an open letter, keeps the original, and records that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a two-phase attempt, 22004 if both are NULL';
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 without a key, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_receive(anycompatible, text, bytea, jsonb, bytea, interval) IS
'advanced: stores a message for the retry loop, due after the interval; false if it has been processed. The first claim that commits deletes it. Errors: 22004 without a body, 54000 for a body above 16 MB or headers above 1 MB, 55000 after a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_retry_take(text, int4, interval, int4) IS
'advanced: takes a consumer''s due dead letters under a lease; commit, process each after idem_claim_retry(), and report a failure with idem_fail(). max_unreported: how many rows may have was_reported false';
COMMENT ON FUNCTION idem_postpone(anycompatible, text, interval) IS
'advanced: makes the next try of an open letter due after the delay; false if it is parked or not open';
COMMENT ON FUNCTION idem_set_schedule(text, interval, interval, interval) IS
'advanced: sets when a consumer''s dead letters and unsent messages are retried; NULL is the default, 10 seconds, 10 minutes and 6 hours. Errors: 22023 for an impossible schedule, else as idem_claim()';
COMMENT ON FUNCTION idem_deliver(anycompatible, text, bytea, text, text, text, interval, text) IS
'core: claims or stores a message. If it returns claimed, run the handler and call idem_done(); '
'in any case, commit and acknowledge. origin: new, redelivered or stored. fingerprint: bytes, json '
'or none. Errors: 42601 for a bad option, 55000 while another delivery is unfinished, else as idem_claim()';
COMMENT ON FUNCTION idem_done() IS
'core: says that the handler has finished, which lets a claim of idem_deliver() commit. '
'Error: 25000 unless this transaction holds an unfinished delivery';
COMMENT ON FUNCTION idem_defer(anycompatible, text, bytea, text, text, text, text, text, text) IS
'core: after a rollback, stores a failed message for idem_take(), or parks it; returns stored, '
'parked or duplicate. code: the error''s SQLSTATE. Errors: as idem_deliver()';
COMMENT ON FUNCTION idem_take(text, interval, bool) IS
'core: takes at most one stored message that is due; commit, then pass it to idem_deliver() with '
'the origin stored. suspects: false in all but one loop of a process. Error: 42601 for a bad time_limit';
COMMENT ON FUNCTION idem_text(bytea) IS
'advanced: any bytes as a key or a reason: their text if they are UTF-8, otherwise the escape format';
COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what a consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns on the guards if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';
COMMENT ON FUNCTION idem_note_consumer() IS
'internal: a trigger that applies a change of idem_consumer to idem_manifest';
COMMENT ON FUNCTION idem_note_load() IS
'internal: a trigger that makes open sessions notice loaded rows';
COMMENT ON FUNCTION idem_load_problem() IS
'advanced: the first contradiction between idem_manifest and idem_consumer, for which a consumer is refused with 55000; NULL if there is none';
COMMENT ON FUNCTION idem_load_warning() IS
'internal: for idem_health(), a sign that idem_consumer was not loaded, or NULL';
COMMENT ON FUNCTION idem_accept_load() IS
'advanced: continues with the loaded data as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. Also replaces damaged filters. False if there was nothing to accept. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
COMMENT ON FUNCTION idem_maintain() IS
'advanced: takes one maintenance step without waiting, and returns the last thing it did, or else waiting or nothing. Schedule it where no background worker runs. Error: 25006 when read-only';
COMMENT ON FUNCTION idem_pack() IS
'advanced: packs every completed record now, except those that open transactions hold, and returns how many; the portable edition packs nothing';
COMMENT ON FUNCTION idem_next_step() IS
'internal: for the view idem_generation, the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
COMMENT ON FUNCTION idem_autostart_worker(bool) IS
'core: for a superuser, has the background worker maintain this database on a server that does not preload the library. Error: 42501 for any other role';
COMMENT ON FUNCTION idem_stats_rows() IS
'internal: the counters behind the view idem_stats, by the consumer''s number';
COMMENT ON FUNCTION idem_stream_stats_rows() IS
'internal: the counters behind the view idem_stream_stats';
COMMENT ON FUNCTION idem_failing_rows() IS
'internal: the list behind the view idem_failing';
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'advanced: how often and when claims of a message were rolled back since it last succeeded; see idem_failing. Errors: 55000 unless the library is preloaded, else as idem_claim()';
COMMENT ON FUNCTION idem_stats_reset(text) IS
'advanced: resets the counters and failures of a consumer or, with NULL, of the whole database. Errors: 42501 for another owner''s consumer, or for NULL unless the caller owns the extension, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least; in the extension, the setting idem_inbox.retention overrides it';
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'advanced: for operators, deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
COMMENT ON FUNCTION idem_health_maintenance() IS
'internal: for idem_health(), whether maintenance runs and makes progress';
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention in force and its source, and settings that are ignored or can get lost';
COMMENT ON FUNCTION idem_health_ring() IS
'internal: for idem_health(), tables that are missing or in conflict after a load, or on a subscriber';
COMMENT ON FUNCTION idem_health_retries() IS
'internal: for idem_health(), whether failed messages can be stored and retried, how many there are, and due retries that no application takes';
COMMENT ON FUNCTION idem_version() IS
'advanced: the version of the library or of the portable edition; extversion in pg_extension is that of the extension''s SQL objects';
COMMENT ON FUNCTION idem_health_version() IS
'internal: for idem_health(), whether the SQL objects match the library';
COMMENT ON FUNCTION idem_index_rows() IS
'internal: for idem_health(), the indexes that should exist, and the statements that create them';
COMMENT ON FUNCTION idem_health_indexes() IS
'internal: for idem_health(), missing, invalid and redefined indexes';
COMMENT ON FUNCTION idem_health_triggers() IS
'internal: for idem_health(), triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, harmful foreign keys, and guards that a copy has lost';
COMMENT ON FUNCTION idem_health_publications() IS
'internal: for idem_health(), publications that contain only part of the inbox, or a table without a replica identity';
COMMENT ON FUNCTION idem_health_privileges() IS
'internal: for idem_health(), roles that may write the tables directly or lack a newer object, missing owners of consumers, and row security';
COMMENT ON FUNCTION idem_health_casts() IS
'internal: for idem_health(), implicit casts that conflict with the operators on idem_id';
COMMENT ON FUNCTION idem_health_persistence() IS
'internal: for idem_health(), unlogged tables and sequences, added columns, and access methods other than heap';
COMMENT ON FUNCTION idem_health() IS
'core: checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
COMMENT ON FUNCTION idem_health_citus() IS
'internal: for idem_health(), an inbox that is not set up for Citus, and tables of it that Citus manages';

--
-- Every function's comment begins with its rank: core, advanced, superseded or internal.
-- The private functions and those of the id types get theirs here; the update runs this too.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	routine record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	FOR routine IN
		SELECT p.oid::regprocedure AS signature, comment
		FROM pg_extension e
			 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
			 JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid),
			 coalesce(obj_description(p.oid, 'pg_proc'), 'part of idem_inbox') comment
		WHERE e.extname = 'idem_inbox' AND p.proname ~ '^(_idem_|idem_message_id|text$)'
		  AND NOT starts_with(comment, 'internal: ')
	LOOP
		EXECUTE format('COMMENT ON ROUTINE %s IS %L', routine.signature, 'internal: ' || routine.comment);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Privileges on new relations that depend on the database.  This must follow
-- all DDL; the update runs it too.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	outside pg_catalog.text;
	this_transaction pg_catalog.xid;
	new_relations pg_catalog.oid[];
	new_functions pg_catalog.oid[];
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;
	SELECT array_agg(objid) FILTER (WHERE classid = 'pg_class'::regclass),
		   array_agg(objid) FILTER (WHERE classid = 'pg_proc'::regclass)
	INTO new_relations, new_functions
	FROM pg_depend
	WHERE (refclassid, refobjid, deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
	  AND xmin = this_transaction;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_class c
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE c.oid = ANY (new_relations)
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT' AND c.relnamespace = inbox.home
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for private functions, or those that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = ANY (new_functions)
		  AND (p.pronamespace <> inbox.home OR p.prosecdef AND NOT starts_with(p.proname, 'idem_health_'))
		  AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_class c
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE c.oid = ANY (new_relations)
		  AND c.relkind IN ('r', 'v', 'f', 'S') AND c.relnamespace = inbox.home
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could use an older object may use the new ones that succeed it.
	FOR command IN
		SELECT g.command FROM idem_inbox_private._idem_missing_grants() g
			 JOIN idem_inbox_private._idem_members() m USING (name)
		WHERE m.id = ANY (new_relations || new_functions)
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- idem_generation and idem_health_maintenance() call these, and the dump of an older version
	-- has no grant on them.  pg_monitor keeps them if a hardening script revokes them from PUBLIC.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_stall, idem_inbox_private._idem_health_maintenance
		TO PUBLIC, pg_monitor;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Warn about what the extension cannot decide for the user.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	finding record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') AS roles INTO finding
	FROM pg_default_acl def, aclexplode(def.defaclacl) a
	WHERE def.defaclrole = quote_ident(current_user)::regrole AND def.defaclobjtype = 'f'
	  AND def.defaclnamespace IN (0, home::oid) AND a.grantee NOT IN (0, def.defaclrole);
	IF finding.roles IS NOT NULL THEN
		RAISE WARNING 'default privileges grant EXECUTE on functions of extension "idem_inbox" to %', finding.roles
		USING DETAIL = 'These roles may be able to register consumers, claim messages and run maintenance.',
			  HINT = 'Revoke EXECUTE on the idem_* functions from roles that do not consume messages.';
	END IF;

	-- pg_write_all_data applies to every table and needs no warning here.  Missing
	-- grants and owners are not about write access.
	FOR finding IN EXECUTE format($q$
		SELECT * FROM %s.idem_health_privileges()
		WHERE hint !~ '^(REVOKE pg_write_all_data|GRANT|SELECT)'$q$, home)
	LOOP
		RAISE WARNING 'a role has write access to the data of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Consumers need no table privileges. Unless this is intended, run: ' || finding.hint;
	END LOOP;

	FOR finding IN EXECUTE format('SELECT * FROM %s.idem_health_casts()', home) LOOP
		RAISE WARNING 'an implicit cast conflicts with the operators of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Create the extension in a schema outside the search_path. For an inbox that is in use, idem_health() shows how to move only the operators.';
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;
