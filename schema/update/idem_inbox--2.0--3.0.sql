-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '3.0'" to load this file. \quit

-- make joins the files in schema/update/3.0 into this script; see schema/update/assemble.awk.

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
	WHERE proname = ANY ('{idem_auto_register, idem_inbox_private._idem_is_unfinished, idem_set_min_retention, idem_grant, idem_setup, idem_reset, idem_age, idem_use_citus, idem_inbox_private._idem_explain_triggers, idem_inbox_private._idem_awaits_traffic, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 3.0: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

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
	modes pg_catalog.jsonb := '{"idem_manifest": "SHARE UPDATE EXCLUSIVE", "idem_attention": "ACCESS EXCLUSIVE", "_idem_failing_consumers": "ACCESS EXCLUSIVE", "_idem_senders": "ACCESS EXCLUSIVE", "idem_attention": "ACCESS EXCLUSIVE", "idem_backlog": "ACCESS EXCLUSIVE", "idem_causes": "ACCESS EXCLUSIVE", "idem_dead_letters": "ACCESS EXCLUSIVE", "idem_dismissals": "ACCESS EXCLUSIVE", "idem_failing_consumers": "ACCESS EXCLUSIVE", "idem_inbox": "ACCESS EXCLUSIVE", "idem_keyed_letters": "ACCESS EXCLUSIVE", "idem_lines": "ACCESS EXCLUSIVE", "idem_ordering_keys": "ACCESS EXCLUSIVE", "idem_ring": "SHARE UPDATE EXCLUSIVE"}';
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

--
-- An owner that is no longer a superuser can have changed any function.  So an update
-- calls only those that it has just replaced, and writes no table.
--
CREATE OR REPLACE FUNCTION idem_inbox_private._idem_members()
	RETURNS TABLE (id oid, name text, privilege text, object text, owner oid, acl aclitem[],
				   is_stored bool)
	LANGUAGE sql STABLE
AS $$
	SELECT d.objid, COALESCE(p.proname, c.relname)::text,
		   CASE WHEN c.oid IS NULL THEN 'EXECUTE' ELSE 'SELECT' END,
		   COALESCE('ROUTINE ' || p.oid::regprocedure, c.oid::regclass::text),
		   COALESCE(p.proowner, c.relowner), COALESCE(p.proacl, c.relacl), c.oid = ANY (e.extconfig)
	FROM pg_extension e
		 JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
		 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
		 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
	WHERE e.extname = 'idem_inbox' AND starts_with(COALESCE(p.proname, c.relname), 'idem_')
$$;


--
-- The library keeps the extension's version until one of its relations changes.  This
-- statement counts as such a change, also if the update is rolled back, and no consumer waits for it.
--
ALTER TABLE idem_manifest ALTER stamp RESET (n_distinct);

--
-- idem_manifest gets a comment, and perhaps a row, for which no consumer waits.  This step must follow
-- schema/update/every/05_locks.sql, because a comment locks its table.
--

COMMENT ON TABLE idem_manifest IS
'the name, id and retention of each consumer, and the retention of the inbox; shows whether a load agrees with idem_consumer. Written by the extension';
COMMENT ON COLUMN idem_manifest.kind IS
'state, or removed for a consumer that is gone but has left rows; min_retention; registered_only, if unknown consumers are refused; misdating, for a system clock that was behind; other kinds are ignored';
COMMENT ON COLUMN idem_manifest.stamp IS
'unused; older dumps have this column';
COMMENT ON COLUMN idem_manifest.row_count IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.hops IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.adopted IS
'unused; dumps of version 1.1 have this column';

--
-- The inbox stores whether it refuses unknown consumers, so that no copy of a database loses that.
--
CREATE FUNCTION idem_auto_register(allowed bool DEFAULT NULL) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_choose_auto_register' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_auto_register(bool) IS
'advanced: whether the inbox lets a claim register an unknown consumer; with an argument, stores that choice. Error: 42501 if a role other than the database''s owner passes one';
GRANT EXECUTE ON FUNCTION idem_auto_register(bool) TO PUBLIC;


-- Only the database's own setting speaks for the inbox.
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	IF EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) setting
			   WHERE d.datname = current_database() AND s.setrole = 0
				 AND setting ~* '^idem_inbox[.]auto_register=(of|f|n|0)') THEN
		EXECUTE format('SELECT %s.idem_auto_register(false)',
					   (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox'));
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- The functions that affect all consumers refuse other roles while they have no ACL.
--



--
-- The shared SQL can ask whether an effect's attempt is unfinished.
--
CREATE FUNCTION idem_inbox_private._idem_is_unfinished(c int4, id text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_is_unfinished' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

--
-- The shared functions and views, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- A claim settles a letter

-- A claim has taken the place of a marked record, so its commit processes the message.
-- A retry has no fingerprint of its own; this returns the one to store.
--
-- The claim may not be about the letter's content.  Say one process takes "2 copies",
-- an operator corrects that to "3 copies", and a second process takes those.  A retry
-- does not tell which of the two it is, so the correction stays listed as a mismatch.
CREATE OR REPLACE FUNCTION @private@._idem_close_letter(
	c int, id text, delivered bytea, is_retry bool)
RETURNS bytea LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	processed bytea := delivered;
	doubt text;
	listed_as bytea;
BEGIN
	UPDATE @private@.idem_letter SET settled_at = now(), settled_as = 'processed'
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	RETURNING fingerprint, offered, received, stale, corrected, held,
			  EXISTS (SELECT FROM @private@.idem_quarantine q
					  WHERE q.consumer_id = c AND q.message_id = id) AS has_mismatch
	INTO letter;
	-- The usual case comes first, because each transaction pays for every statement it reaches.
	IF is_retry AND letter.received AND letter.held IS NULL AND NOT letter.has_mismatch THEN
		RETURN coalesce(letter.offered, letter.fingerprint);
	ELSIF NOT FOUND THEN
		RETURN NULL;
	END IF;
	IF NOT letter.held THEN
		PERFORM @private@._idem_note_line(c, key, place, true)
		FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;
	-- A letter is no longer "received" once its content has been replaced.
	IF letter.received IS NULL THEN
		UPDATE @private@.idem_letter SET settled_at = now()
		WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL;
	END IF;

	IF is_retry AND letter.stale THEN
		processed := letter.offered;
		doubt := 'a retry may have processed the earlier content instead';
	ELSIF is_retry THEN
		processed := coalesce(letter.offered, letter.fingerprint);
	ELSIF letter.corrected THEN
		doubt := 'a copy from the broker was processed instead of the correction';
	ELSIF letter.fingerprint <> delivered THEN
		-- A claim refuses other content, but this letter has got its own since that check.
		doubt := 'a copy with other content was processed first';
	END IF;

	IF letter.has_mismatch THEN
		listed_as := processed;
		-- _idem_keep_mismatch() gives a fingerprint to content that has none.
		IF processed IS NULL AND is_retry AND doubt IS NULL THEN
			SELECT substr(sha256(body), 1, 16) INTO listed_as
			FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
		END IF;
		-- A delivery that has locked the mismatch may be waiting for the record.
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = id AND fingerprint = listed_as AND dismissed_at IS NULL
		FOR UPDATE SKIP LOCKED;
		IF FOUND THEN
			PERFORM @private@._idem_dismiss_mismatch(c, id, listed_as);
		END IF;
	END IF;
	IF doubt IS NOT NULL THEN
		PERFORM @private@._idem_keep_mismatch(c, id, jsonb_build_object('reason', doubt),
			body, headers, fingerprint, processed)
		FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;
	RETURN processed;
END $$;

-- Undoes this transaction's _idem_close_letter(); false if there was none.
CREATE OR REPLACE FUNCTION @private@._idem_reopen_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter SET settled_at = NULL, settled_as = NULL
	WHERE consumer_id = c AND message_id = id AND settled_at = now();
	IF NOT FOUND AND current_setting('idem.deleted_received', true) = 'yes' THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot undo a claim after SET CONSTRAINTS has deleted a received message',
			HINT = 'Roll back instead, or leave the constraint idem_delete_received deferred.';
	ELSIF NOT FOUND THEN
		RETURN false;
	END IF;

	-- The claim has processed nothing after all.
	DELETE FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND first_at >= now()
	  AND delivered_to ->> 'reason' = 'a copy from the broker was processed instead of the correction';
	RETURN true;
END $$;

-- A message that was received and processed never failed, so nothing is kept of it.
-- It is deleted only at the commit, because idem_release() or idem_fail() may yet
-- reopen it.
CREATE OR REPLACE FUNCTION @private@._idem_delete_received() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @refuse_foreign_triggers@;
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = NEW.consumer_id AND message_id = NEW.message_id AND superseded = 0
	  AND received AND settled_at IS NOT NULL;
	ignored := set_config('idem.deleted_received', 'yes', true);
	RETURN NULL;
END $$;

DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger
				   WHERE tgrelid = @letter_table@ AND tgname = 'idem_delete_received') THEN
		EXECUTE format($trigger$
			CREATE CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s
			INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.received AND NEW.settled_at IS NOT NULL)
			EXECUTE FUNCTION @private@._idem_delete_received()$trigger$, @letter_table@);
	END IF;
END $$;

-- A two-phase attempt commits before its side effect, so its message must outlast that.
CREATE OR REPLACE FUNCTION @private@._idem_keep_received(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter SET received = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND received;
END $$;

---- Storing a failure
--
-- The argument "failure" has the caller, the reason, and the payload of idem_dead(), if any.

-- Stores a message that has no open letter.  It takes the place of a settled one.
CREATE OR REPLACE FUNCTION @private@._idem_open_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	earlier_payload jsonb;
	settled @private@.idem_letter;
	schedule @private@.idem_consumer := @private@._idem_schedule(c);
	wait interval;
BEGIN
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL
	RETURNING * INTO settled;
	-- Its payload may still help an operator, but must not be retried for lack of a body.
	IF NOT retry AND new_body IS NULL THEN
		earlier_payload := settled.payload;
	END IF;
	IF retry AND new_body IS NOT NULL AND new_kind = 'message' THEN
		wait := schedule.first_delay;
	END IF;

	-- The record's lock rules out a conflict, unless the snapshot is too old to see it.
	-- ON CONFLICT then raises a serialization failure, which callers know to repeat.
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, cause, role, application_name, client_addr,
		 fingerprint, headers, payload, body, delay, due_at, retry_until)
	VALUES (c, id, 0, new_kind, coalesce(settled.first_at, moment), moment,
			coalesce(settled.deliveries, 0) + 1, coalesce(settled.failures, 0) + 1,
			failure ->> 'reason', @private@._idem_cause(failure ->> 'reason'),
			failure ->> 'role', failure ->> 'application_name', failure ->> 'client_addr',
			delivered, new_headers, coalesce(failure -> 'payload', earlier_payload), new_body,
			wait, moment + wait, moment + schedule.give_up_after)
	ON CONFLICT DO NOTHING;
	IF NOT FOUND THEN
		RAISE serialization_failure USING MESSAGE = 'the dead letter was stored concurrently';
	END IF;
END $$;

-- Whether a payload of idem_dead() is this body, as a string or as its JSON.
CREATE OR REPLACE FUNCTION @private@._idem_is_payload_of(payload jsonb, body bytea)
RETURNS bool LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	IF payload IN (@private@._idem_as_payload(body), to_jsonb(convert_from(body, 'UTF8'))) THEN
		RETURN true;
	END IF;
	RETURN payload = convert_from(body, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
	RETURN payload = @private@._idem_as_payload(body);
END $$;

-- Keeps the payload of idem_dead() with the mismatch that its caller's claim has listed; false if
-- there is none.  That function has no fingerprint to find it by.
CREATE OR REPLACE FUNCTION @private@._idem_explain_mismatch(c int, id text, failure jsonb)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_quarantine SET delivered_to = delivered_to || failure
	WHERE consumer_id = c AND message_id = id AND fingerprint = (
		SELECT fingerprint FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = id AND fingerprint <> '' AND dismissed_at IS NULL
		  AND (delivered_to -> 'payload' <> failure -> 'payload') IS NOT TRUE
		ORDER BY delivered_to -> 'payload' IS NULL, last_at DESC LIMIT 1);
	RETURN FOUND;
END $$;

-- Stores the content of a failed delivery whose id has an open letter.  The first content stands,
-- and any other becomes a mismatch.  Returns whether the failure counts as the letter's own.
CREATE OR REPLACE FUNCTION @private@._idem_store_content(
	letter @private@.idem_letter, failure jsonb, new_body bytea, new_headers jsonb, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	c int := letter.consumer_id;
	id text COLLATE "C" := letter.message_id;
	new_payload jsonb := failure -> 'payload';
	is_other bool := (letter.fingerprint <> delivered) IS TRUE;
	known_as int;
BEGIN
	IF num_nonnulls(new_body, new_payload) = 0 AND NOT is_other THEN
		RETURN true;
	ELSIF num_nonnulls(letter.body, letter.payload) = 0 AND NOT is_other THEN
		known_as := 0;
	ELSE
		SELECT min(superseded) INTO known_as FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		  AND coalesce(fingerprint = delivered, body = new_body, payload = new_payload,
					   @private@._idem_is_payload_of(coalesce(payload, new_payload), coalesce(body, new_body)));
	END IF;

	IF known_as > 0 THEN
		-- A late copy of the original must not undo an operator's correction.
		RETURN false;
	ELSIF known_as = 0 THEN
		-- A retry needs the body, which the letter may have lacked so far.
		UPDATE @private@.idem_letter
		SET fingerprint = coalesce(delivered, fingerprint), headers = new_headers,
			payload = new_payload, body = new_body
		WHERE consumer_id = c AND message_id = id AND superseded = 0
		  AND body IS NULL AND (payload IS NULL OR new_body IS NOT NULL);
		RETURN true;
	ELSIF new_payload IS NOT NULL THEN
		IF @private@._idem_explain_mismatch(c, id, failure) THEN
			RETURN false;
		END IF;
		-- The fingerprint is a mismatch's key, so each payload needs its own.
		delivered := substr(sha256(convert_to(new_payload::text, getdatabaseencoding())), 1, 16);
	ELSIF delivered IS NULL AND nullif(current_setting('idem.ignore_content', true), '')::bool THEN
		RETURN true;
	END IF;
	PERFORM @private@._idem_keep_mismatch(c, id, failure, new_body, new_headers, delivered, letter.fingerprint);
	-- Without two fingerprints, a claim takes it for the same message, and so does this.
	RETURN NOT is_other;
END $$;

-- Stores a failure, once the record is marked.  True unless it was a dead letter already.
-- is_delivery: the record admitted a copy, so the message may have come from the broker.
CREATE OR REPLACE FUNCTION @private@._idem_store_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool, is_delivery bool)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	has_content bool := new_body IS NOT NULL OR failure ? 'payload';
	letter @private@.idem_letter;
	ends_lease bool;
	ends_try bool;
	schedule @private@.idem_consumer;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	PERFORM @private@._idem_reopen_letter(c, id);
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		PERFORM @private@._idem_open_letter(
			c, id, new_kind, failure, new_body, new_headers, delivered, retry);
		RETURN true;
	END IF;

	IF NOT @private@._idem_store_content(letter, failure, new_body, new_headers, delivered) THEN
		-- The caller has closed a record that admitted the letter's own copy.
		IF is_delivery AND letter.corrected IS NOT TRUE THEN
			PERFORM @private@._idem_change_mark(c, id, 'forget');
		END IF;
		RETURN false;
	END IF;
	-- idem_dead() has closed the record without a fingerprint, so the parked letter has to judge the copies.
	IF is_delivery AND NOT retry AND delivered IS NULL AND letter.fingerprint IS NOT NULL AND letter.corrected IS NOT TRUE AND
	   new_body IS NULL AND (has_content OR num_nonnulls(letter.body, letter.payload) > 0) THEN
		PERFORM @private@._idem_change_mark(c, id, 'forget');
	END IF;

	-- A try was counted when it was taken.  Its report has no body, since the letter has one.
	ends_lease := letter.leased_until IS NOT NULL;
	ends_try := (letter.pending > 0) IS TRUE AND NOT has_content;
	IF is_delivery AND NOT ends_lease AND NOT ends_try THEN
		letter.deliveries := letter.deliveries + 1;
		letter.failures := letter.failures + 1;
	END IF;

	IF NOT retry OR new_kind <> 'message' OR
	   num_nonnulls(new_body, letter.body, letter.payload) = 0 THEN
		letter.delay := NULL;
		letter.due_at := NULL;
	ELSIF num_nonnulls(letter.body, letter.payload) = 0 OR
		  letter.delay IS NULL AND (letter.received OR ends_lease) THEN
		-- It has not been on the schedule so far, or was replayed during this try.
		schedule := @private@._idem_schedule(c);
		letter.delay := schedule.first_delay;
		letter.due_at := clock_timestamp() + schedule.first_delay;
		letter.retry_until := clock_timestamp() + schedule.give_up_after;
	ELSIF ends_lease AND letter.last_at < letter.retry_until THEN
		letter.due_at := clock_timestamp() + @private@._idem_jitter(letter.delay, letter.failures = 1);
	END IF;

	UPDATE @private@.idem_letter
	SET kind = new_kind, received = NULL, last_at = clock_timestamp(),
		reason = failure ->> 'reason',
		-- Most retries fail as before, and idem_cause() is expensive.
		cause = CASE WHEN reason = failure ->> 'reason' AND cause IS NOT NULL THEN cause
					 ELSE @private@._idem_cause(failure ->> 'reason') END,
		role = failure ->> 'role', application_name = failure ->> 'application_name',
		client_addr = failure ->> 'client_addr',
		deliveries = letter.deliveries, failures = letter.failures,
		delay = letter.delay, due_at = letter.due_at, retry_until = letter.retry_until,
		leased_until = CASE WHEN ends_lease OR NOT retry THEN NULL ELSE leased_until END,
		unreported = CASE WHEN ends_lease OR NOT retry THEN NULL ELSE unreported END,
		pending = pending - ends_try::int
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN letter.received IS TRUE;
END $$;

---- Receiving

-- Stores a message whose marked record this transaction has written or locked.  For a
-- new message, that is all.  False if a letter of any version is in the way.
CREATE OR REPLACE FUNCTION @private@._idem_receive_new(
	c int, id text, caller jsonb, new_body bytea, new_headers jsonb, delivered bytea, after interval)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	moment timestamptz := clock_timestamp();
BEGIN
	INSERT INTO @private@.idem_letter
		(consumer_id, message_id, superseded, kind, received, first_at, last_at, due_at,
		 deliveries, failures, reason, cause, role, application_name, client_addr,
		 fingerprint, headers, body)
	SELECT c, id, 0, 'message', true, moment, moment,
		   moment + @private@._idem_exact(coalesce(after, '0')), 1, 0, untried, untried,
		   caller ->> 'role', caller ->> 'application_name', caller ->> 'client_addr',
		   delivered, new_headers, new_body
	WHERE NOT EXISTS (SELECT FROM @private@.idem_quarantine
					  WHERE consumer_id = c AND message_id = id AND fingerprint = '')
	ON CONFLICT DO NOTHING;
	RETURN FOUND;
END $$;

-- idem_receive(), for a message whose record is marked.  Returns 'stored', 'mismatch',
-- or NULL if the caller has to look at the record again.
--
-- caller: with the reason to give for a mismatch.
-- admits_copy: the record lets the next copy be claimed.
CREATE OR REPLACE FUNCTION @private@._idem_receive(
	c int, id text, caller jsonb, new_body bytea, new_headers jsonb, delivered bytea,
	after interval, admits_copy bool)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	due timestamptz := clock_timestamp() + @private@._idem_exact(coalesce(after, '0'));
	letter record;
BEGIN
	-- No lock, so that a repeated delivery does not wait for a running try.  That try may
	-- delete the letter at any moment, so the same statement has to compare the contents.
	SELECT fingerprint, num_nonnulls(body, payload) > 0 AS has_content,
		   EXISTS (SELECT FROM @private@.idem_letter kept
				   WHERE kept.consumer_id = c AND kept.message_id = id
					 AND coalesce(kept.fingerprint = delivered, kept.body = new_body,
								  kept.payload = @private@._idem_as_payload(new_body))) AS matches
	INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;

	IF letter.has_content OR letter.fingerprint <> delivered THEN
		IF letter.matches THEN
			RETURN 'stored';
		ELSIF delivered IS NULL AND nullif(current_setting('idem.ignore_content', true), '')::bool THEN
			RETURN 'stored';	-- the first copy stands
		END IF;
		PERFORM @private@._idem_keep_mismatch(
			c, id, caller, new_body, new_headers, delivered, letter.fingerprint);
		RETURN 'mismatch';
	ELSIF FOUND THEN
		-- A letter without a body gets one.  If it was waiting for a copy, this is it.
		UPDATE @private@.idem_letter
		SET fingerprint = delivered, headers = new_headers, body = new_body, retry_until = NULL,
			due_at = CASE WHEN admits_copy AND kind = 'message' THEN due END
		WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
		  AND num_nonnulls(body, payload) = 0;
		RETURN CASE WHEN FOUND THEN 'stored' END;
	END IF;

	-- Unless the caller has just made the record, a claim has probably settled the letter.
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN NULL;
	END IF;
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL;
	IF @private@._idem_receive_new(c, id, caller, new_body, new_headers, delivered, after) THEN
		RETURN 'stored';
	END IF;
	RETURN NULL;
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

-- Whether idem_unsent_ready() stops at a message.  Its caller would publish an effect instead of
-- performing it, unless that is a runner.  A runner asks with a setting, which 2.0 ignores.
CREATE OR REPLACE FUNCTION @private@._idem_is_withheld(headers jsonb) RETURNS bool LANGUAGE sql STABLE
RETURN @private@._idem_is_effect(headers) AND current_setting('idem.effects', true) IS DISTINCT FROM 'on';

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
			   @private@._idem_is_unreadable(size) OR @private@._idem_is_withheld(m.headers) THEN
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
		EXIT WHEN @private@._idem_is_withheld(m.headers);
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

-- idem_unsent_take().  It waits for no message, and takes no effect or anything behind one.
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
		due := @private@._idem_due_by_age(c, round_size, stored_before, '{}'::text[], false);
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
				IF NOT is_blocked AND @private@._idem_is_effect(m.headers) THEN
					-- A runner or relay must perform it, and deleting it then wakes the rest.
					PERFORM @private@._idem_schedule_firsts(ARRAY[m.id], older_than);
					is_blocked := true;
				END IF;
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

-- Whether a runner's error says that its effect's idempotency window lasts; see idem_attention.
CREATE OR REPLACE FUNCTION @private@._idem_is_in_window(reason text) RETURNS bool LANGUAGE sql IMMUTABLE
RETURN reason COLLATE "C" ~ 'may repeat the call within [0-9]{1,9} seconds of the first[.]$';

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

	-- The window decides when such tries end, so the schedule's deadline starts again.
	IF @private@._idem_is_in_window(reason) THEN
		m.retry_until := NULL;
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
			m.retry_until, clock_timestamp() + (@private@._idem_schedule(c)).give_up_after),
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
-- False if the try is stale, or if the message is parked although a retry was asked for.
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

	SELECT delay, (retry_until <= clock_timestamp()) IS TRUE AND NOT @private@._idem_is_in_window(reason) AS was_last
	INTO m FROM @private@.idem_outbox WHERE id = failed;
	IF after IS NULL THEN
		after := @private@._idem_jitter(@private@._idem_next_delay(schedule, m.delay), m.delay IS NULL);
		m.delay := @private@._idem_next_delay(schedule, m.delay);
	END IF;
	UPDATE @private@.idem_outbox
	SET due_at = clock_timestamp() + @private@._idem_exact(after), delay = m.delay,
		leased_until = clock_timestamp(), held = NULL, parked = NULL
	WHERE id = failed;
	PERFORM @private@._idem_unsent_fail(c, failed, reason, retry AND NOT m.was_last);
	RETURN NOT (retry AND m.was_last);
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

---- Operators' decisions on a letter

-- Restarts the schedule of a letter; false unless it is open and can be retried.
-- since: NULL, or the earliest first_at that is meant.
--
-- All letters of a statement get the same due time, so they return in their first order.
-- A running try keeps its lease, and a held letter still waits for its turn.
CREATE OR REPLACE FUNCTION @private@._idem_replay_letter(c int, id text, since timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	is_replayed bool;
	letter record;
BEGIN
	UPDATE @private@.idem_letter
	SET due_at = greatest(statement_timestamp(), leased_until),
		delay = NULL, retry_until = NULL, unreported = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
	  AND (received IS NULL OR NOT (
			SELECT is_waiting FROM @private@._idem_letters
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	is_replayed := FOUND;

	SELECT key, place INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND held AND (first_at < since) IS NOT TRUE;
	IF FOUND THEN
		RETURN @private@._idem_repair_line(c, letter.key, letter.place) OR is_replayed;
	END IF;
	RETURN is_replayed;
END $$;

-- Closes a letter without processing it; false unless it is open.  Copies of a letter
-- that is 'dismissed' are duplicates, and the next copy of one that is 'forgotten' is claimed.
-- moment: NULL for now.  Letters that are dismissed together share it, and are found by it.
CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed_at(
	c int, id text, outcome text, moment timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	IF outcome = 'dismissed' THEN
		PERFORM @private@._idem_dismiss_record(c, id, (
			SELECT fingerprint FROM @private@.idem_letter
			WHERE consumer_id = c AND message_id = id AND superseded = 0));
	ELSE
		PERFORM @private@._idem_change_mark(c, id, 'forget');
		PERFORM @private@._idem_change_mark(c, id, 'clear');
	END IF;

	moment := coalesce(moment, clock_timestamp());
	FOR letter IN
		UPDATE @private@.idem_letter
		SET settled_at = moment, settled_as = outcome, received = NULL
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		RETURNING key, place, held
	LOOP
		IF NOT letter.held THEN
			-- If the line looks empty, the note is only for a letter that may be joining.  As a
			-- vacancy, it would compete with the notes that do release one.
			PERFORM @private@._idem_note_line(c, letter.key, letter.place,
				@private@._idem_last_place(c, letter.key) IS NOT NULL);
		END IF;
	END LOOP;
	RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_close_unprocessed(c int, id text, outcome text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_close_unprocessed_at(c, id, outcome, NULL::timestamptz);
END $$;

-- For idem_unregister(); false if no letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_all_letters(c int)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	id text COLLATE "C";
BEGIN
	FOR id IN
		SELECT DISTINCT message_id FROM @private@.idem_letter
		WHERE consumer_id = c AND settled_at IS NULL ORDER BY message_id
	LOOP
		PERFORM @private@._idem_close_unprocessed(c, id, 'dismissed');
	END LOOP;
	DELETE FROM @private@.idem_wakeup WHERE consumer_id = c;
	RETURN id IS NOT NULL;
END $$;

-- Reopens a dismissed letter with the due time and the schedule that it had.  False if the
-- letter was not dismissed, or if its message has been claimed since.  For one with a key, the
-- caller must then call _idem_rejoin_line().
CREATE OR REPLACE FUNCTION @private@._idem_undismiss(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	untried CONSTANT text := 'the message was received, but no retry loop has processed it';
	letter @private@.idem_letter;
BEGIN
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_as = 'dismissed';
	IF NOT FOUND THEN
		RETURN false;
	END IF;
	IF letter.kind <> 'position' THEN
		IF @private@._idem_adopt_record(c, id, letter.settled_at) IS NULL THEN
			RETURN false;
		END IF;
	END IF;

	UPDATE @private@.idem_letter
	SET settled_at = NULL, settled_as = NULL,
		-- A try that was running had nothing left to report, so its silence is no crash.
		leased_until = CASE WHEN leased_until <= settled_at THEN leased_until END,
		unreported = CASE WHEN leased_until <= settled_at THEN unreported END,
		-- The dismissal had to clear this, or the commit would have deleted the letter.
		received = CASE WHEN reason = untried AND due_at IS NOT NULL
						 AND num_nonnulls(payload, stale, corrected) = 0 THEN true END,
		-- An older version may have worked out the stored cause.
		cause = @private@._idem_cause(reason)
	WHERE consumer_id = c AND message_id = id AND settled_at = letter.settled_at;
	IF NOT FOUND THEN
		-- The error takes the mark back.
		RAISE serialization_failure USING MESSAGE = 'the dead letter was changed concurrently';
	END IF;
	RETURN true;
END $$;

-- Restored letters return to their places.  The note covers what other transactions are doing meanwhile.
CREATE OR REPLACE FUNCTION @private@._idem_rejoin_line(c int, line text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @private@._idem_arrange_line(c, line, bigint '0', true);
	PERFORM @private@._idem_note_line(c, line, bigint '0', true);
END $$;

-- Undoes the dismissal of one letter, and leaves it parked.
CREATE OR REPLACE FUNCTION @private@._idem_restore_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT @private@._idem_undismiss(c, id) THEN
		RETURN false;
	END IF;
	UPDATE @private@.idem_letter
	SET due_at = NULL, delay = NULL, leased_until = NULL, unreported = NULL, received = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	PERFORM @private@._idem_rejoin_line(c, key) FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND key IS NOT NULL;
	RETURN true;
END $$;

-- Keeps a marked record from admitting the broker's copy, which would lack a correction.
-- Completing it and marking it again does that, as with a dismissal that is undone.
CREATE OR REPLACE FUNCTION @private@._idem_refuse_copies(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_dismiss_record(c, id, (
		SELECT fingerprint FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0))
	THEN
		PERFORM @private@._idem_adopt_record(c, id, timestamptz 'infinity');
	END IF;
END $$;

-- idem_settle() for a letter; false if the action finds nothing to do.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letter(c int, id text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	open_kind text;
	is_corrected bool;
BEGIN
	PERFORM @private@._idem_adopt_letter(c, id);
	IF action = 'restore' THEN
		RETURN @private@._idem_restore_letter(c, id);
	END IF;

	SELECT kind, corrected INTO open_kind, is_corrected FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF open_kind = 'position' AND action <> 'dismiss' THEN
		RAISE feature_not_supported USING
			MESSAGE = format('cannot %s a single stream position', action),
			HINT = 'Publish the message again or use idem_rewind(), then settle it with ''dismiss''.';
	ELSIF open_kind = 'attempt' AND action = 'replay' THEN
		RAISE feature_not_supported USING MESSAGE = 'cannot replay a two-phase attempt',
			HINT = 'If its side effect certainly did not happen, '
				   'use ''forget'' and publish the message again.';
	END IF;

	IF action = 'dismiss' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'dismissed');
	ELSIF action = 'forget' THEN
		RETURN @private@._idem_close_unprocessed(c, id, 'forgotten');
	END IF;

	-- A replay also admits the broker's next copy, for consumers without a retry loop.
	-- That copy would lack a correction.
	IF is_corrected THEN
		RETURN @private@._idem_replay_letter(c, id, NULL::timestamptz);
	END IF;
	IF NOT @private@._idem_change_mark(c, id, 'forget') THEN
		RETURN false;
	END IF;
	-- A correction may have committed while that waited for the record.
	PERFORM FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND corrected;
	IF FOUND THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;
	PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
	RETURN true;
END $$;

-- idem_correct().  A NULL argument keeps that part.  False unless the letter is open.
CREATE OR REPLACE FUNCTION @private@._idem_correct(
	c int, id text, new_body bytea, new_headers jsonb)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	letter @private@.idem_letter;
BEGIN
	IF new_body IS NULL AND new_headers IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'body and headers must not both be null',
			HINT = 'Pass what is to change; NULL keeps the other.';
	END IF;
	PERFORM @private@._idem_adopt_letter(c, id);

	-- The record comes before the letter's lock.  A letter that is stored after this check
	-- is left alone, because its record may still admit a copy.
	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF num_nonnulls(new_body, letter.body, letter.payload) > 0 THEN
		PERFORM @private@._idem_refuse_copies(c, id);
	END IF;

	SELECT * INTO letter FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF letter.kind <> 'message' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'cannot correct a two-phase attempt or a stream position',
			DETAIL = 'Such a letter is never retried.',
			HINT = 'Publish the corrected message instead.';
	END IF;

	IF num_nonnulls(letter.body, letter.payload, letter.headers) > 0 THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;
	-- A runner stores these with the headers, but they are other parts of the message.
	IF jsonb_typeof(new_headers) = 'object' THEN
		SELECT coalesce(jsonb_object_agg(part, letter.headers -> part), '{}') || new_headers INTO new_headers
		FROM unnest(ARRAY['$idem_properties', '$idem_key', '$idem_no_id']) part
		WHERE letter.headers -> part IS NOT NULL;
	END IF;
	-- Without a fingerprint, a late copy of the original is a duplicate and no mismatch.
	UPDATE @private@.idem_letter
	SET body = coalesce(new_body, body), headers = coalesce(new_headers, headers),
		payload = CASE WHEN new_body IS NULL THEN payload END,
		fingerprint = CASE WHEN new_body IS NULL THEN fingerprint END,
		received = NULL, corrected = num_nonnulls(new_body, body, payload) > 0
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN true;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_dismiss_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_quarantine SET dismissed_at = clock_timestamp()
	WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL;
	RETURN FOUND;
END $$;

-- Gives a locked letter other content.  Returns true if it had some, which is then kept.
CREATE OR REPLACE FUNCTION @private@._idem_replace_content(
	c int, id text, delivered bytea, new_headers jsonb, new_payload jsonb, new_body bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	had_content bool;
BEGIN
	SELECT num_nonnulls(body, payload) > 0 INTO had_content
	FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	IF had_content THEN
		PERFORM @private@._idem_supersede(c, id);
	END IF;
	UPDATE @private@.idem_letter
	SET fingerprint = delivered, headers = new_headers, payload = new_payload, body = new_body,
		received = NULL, corrected = true
	WHERE consumer_id = c AND message_id = id AND superseded = 0;
	RETURN had_content;
END $$;

-- The body that a mismatch's payload stands for, as idem_body_text() shows it.
CREATE OR REPLACE FUNCTION @private@._idem_as_body(payload jsonb) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
	IF jsonb_typeof(payload) = 'string' THEN
		RETURN decode(payload ->> 0, 'escape');
	END IF;
	RETURN convert_to(payload::text, 'UTF8');
EXCEPTION WHEN invalid_text_representation THEN
	RETURN convert_to(payload ->> 0, 'UTF8');
END $$;

-- Makes a mismatch the content of its id's letter, and replays that.  False unless the mismatch is open.
-- It locks the mismatch first, as a claim does that goes on to call idem_fail().
CREATE OR REPLACE FUNCTION @private@._idem_adopt_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	mismatch jsonb;
	open_kind text;
BEGIN
	SELECT delivered_to INTO mismatch FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RETURN false;
	ELSIF mismatch -> 'payload' IS NULL THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot adopt a mismatch that has no body',
			HINT = 'Pass the corrected body to idem_correct(), replay the message, and dismiss the mismatch.';
	END IF;

	PERFORM @private@._idem_adopt_letter(c, id);
	-- This locks the record, and lets _idem_refuse_copies() give it the new fingerprint.
	PERFORM @private@._idem_change_mark(c, id, 'forget');
	SELECT kind INTO open_kind FROM @private@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL FOR UPDATE;
	IF NOT FOUND THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot adopt a mismatch unless the first message is stored and open',
			DETAIL = 'That message may have been processed.',
			HINT = 'If it was dismissed, restore it first. Otherwise have the content sent under a new id, and dismiss the mismatch.';
	ELSIF open_kind <> 'message' THEN
		RAISE feature_not_supported USING
			MESSAGE = 'cannot correct a two-phase attempt or a stream position',
			DETAIL = 'Such a letter is never retried.',
			HINT = 'Publish the corrected message instead.';
	END IF;

	PERFORM @private@._idem_replace_content(c, id, delivered, mismatch -> 'headers', NULL::jsonb,
											@private@._idem_as_body(mismatch -> 'payload'));
	PERFORM @private@._idem_refuse_copies(c, id);
	PERFORM @private@._idem_replay_letter(c, id, NULL::timestamptz);
	RETURN @private@._idem_dismiss_mismatch(c, id, delivered);
END $$;

---- Operators' decisions on unsent messages
--
-- These lock in the order of the ids, as idem_sent() does, so that no two calls deadlock.

-- The id of the two-phase record under which the runners perform a message's effect.
CREATE OR REPLACE FUNCTION @private@._idem_effect_record(id uuid, headers jsonb) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN 'effect:' || coalesce(headers -> @private@._idem_properties_header() ->> 'idempotency_key', id::text);

-- Deletes them, and returns how many there were.
--
-- An effect's key is logged, so that it can be imported after a restore.  Completing its record
-- instead would keep a deliberate reprocessing from performing the effect.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	gone record;
BEGIN
	PERFORM FROM @private@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE;
	WITH deleted AS (
		DELETE FROM @private@.idem_outbox WHERE id = ANY (ids)
		RETURNING consumer_id, ordering_key, stream, message_id::text, held,
				  CASE WHEN @private@._idem_is_effect(headers) THEN @private@._idem_effect_record(id, headers) END AS effect)
	SELECT count(*) AS messages, array_agg(consumer_id) AS consumers, array_agg(ordering_key) AS keys,
		   array_agg(stream) AS streams, array_agg(message_id) AS claims, array_agg(held) AS held,
		   array_agg(effect) AS effects
	INTO gone FROM deleted;

	-- A key that is too long for a message id has no record, so no runner performs its effect.
	PERFORM @private@._idem_log_effect(c, effect)
	FROM unnest(gone.consumers, gone.effects) m(c, effect) WHERE octet_length(effect) <= 1024;
	PERFORM @private@._idem_wake_queues(gone.consumers, gone.keys, gone.streams, gone.claims, false);

	-- A queue's timer may have been among them.
	PERFORM @private@._idem_start_timer(c, key, stream, min(claim))
	FROM unnest(gone.consumers, gone.keys, gone.streams, gone.claims, gone.held) m(c, key, stream, claim, held)
	WHERE held GROUP BY c, key, stream, coalesce(key, stream, claim);
	RETURN gone.messages;
END $$;

-- Restarts their schedule, and returns how many there were.
--
-- It deletes those that version 1 has marked as happened.  But if the operator has forgotten
-- the effect's record since, the effect is meant to be performed again.
CREATE OR REPLACE FUNCTION @private@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	mark CONSTANT text[] := ARRAY[@private@._idem_properties_header(), 'happened'];
	happened uuid[];
	reopened uuid[];
	wanted uuid;
	replayed bigint := 0;
BEGIN
	-- This can wait for a record, so it comes before any message is locked.
	WITH marked AS (
		SELECT id, @private@._idem_is_reopened(consumer_id, @private@._idem_effect_record(id, headers)) AS is_reopened
		FROM @private@.idem_outbox WHERE id = ANY (ids) AND headers #>> mark = id::text)
	SELECT array_agg(id) FILTER (WHERE NOT is_reopened), array_agg(id) FILTER (WHERE is_reopened)
	INTO happened, reopened FROM marked;

	FOR wanted IN SELECT DISTINCT unnest(ids) ORDER BY 1 LOOP
		UPDATE @private@.idem_outbox
		SET due_at = clock_timestamp(), parked = NULL, held = NULL, delay = NULL, retry_until = NULL
		WHERE id = wanted;
		replayed := replayed + FOUND::int;
	END LOOP;

	IF reopened IS NOT NULL THEN
		UPDATE @private@.idem_outbox SET headers = headers #- mark WHERE id = ANY (reopened);
	END IF;
	IF happened IS NOT NULL THEN
		PERFORM @private@._idem_dismiss_unsent(happened);
	END IF;
	RETURN replayed;
END $$;

-- What idem_attention lists under a claim, and those effects that it lists as attempts instead.
CREATE OR REPLACE FUNCTION @private@._idem_listed_unsent(c int, claim text)
RETURNS TABLE (id uuid, stored_at timestamptz, has_failed bool) LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY SELECT m.id, m.stored_at, m.error IS NOT NULL FROM @private@._idem_sent_under(c, claim) m
	WHERE m.parked OR clock_timestamp() - m.stored_at >= @private@._idem_attention_after() AND (
		m.ordering_key IS NULL OR
		m.id = (SELECT f.id FROM @private@._idem_front(c, m.ordering_key, NULL::text, NULL::text, 1) f));
END $$;

-- Whether a message is an effect whose attempt is unfinished.  A key that is too long for a message id has none.
CREATE OR REPLACE FUNCTION @private@._idem_awaits_outcome(wanted uuid) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN (SELECT @private@._idem_is_unfinished(consumer_id, record_id)
			FROM @private@.idem_outbox, @private@._idem_effect_record(id, headers) record_id
			WHERE id = wanted AND octet_length(record_id) <= 1024) IS TRUE;
END $$;

-- Deletes listed messages; false if there are none.  It refuses an effect whose outcome is
-- unknown, because the entry does not show that one.
CREATE OR REPLACE FUNCTION @private@._idem_delete_listed(ids uuid[]) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF EXISTS (SELECT FROM unnest(ids) id WHERE @private@._idem_awaits_outcome(id)) THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot delete an effect whose outcome is unknown',
			HINT = 'Settle its attempt with ''done'' or ''redo''. The action ''discard'' deletes all of the entry''s messages regardless.';
	END IF;
	RETURN @private@._idem_dismiss_unsent(ids) > 0;
END $$;

-- Deletes all that are listed, provided that each has failed.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	listed uuid[];
	untried bigint;
BEGIN
	-- A sweeper counts a try for all that it takes, so only an error shows that there was one.
	SELECT array_agg(id), count(*) FILTER (WHERE NOT has_failed) INTO listed, untried
	FROM @private@._idem_listed_unsent(c, claim);
	IF untried > 0 THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot dismiss outgoing messages that were never tried',
			DETAIL = format('No failure is recorded for %s of the entry''s messages.', untried),
			HINT = 'The action ''skip'' deletes only the message whose error is shown, and ''discard'' deletes all.';
	END IF;
	RETURN @private@._idem_delete_listed(listed);
END $$;

-- Deletes the one whose error idem_attention shows; false if it shows none.
CREATE OR REPLACE FUNCTION @private@._idem_skip_unsent(c int, claim text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN @private@._idem_delete_listed(ARRAY(
		SELECT id FROM @private@._idem_listed_unsent(c, claim)
		WHERE has_failed ORDER BY @private@._idem_awaits_outcome(id), stored_at LIMIT 1));
END $$;

-- The messages that are performed under a record.  An unmarked effect goes by its message's id.
CREATE OR REPLACE FUNCTION @private@._idem_effect_messages(c int, record_id text)
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
	key text := substring(record_id COLLATE "C" FROM '^effect:(.*)');
	own_id uuid := substring(key COLLATE "C" FROM '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$');
BEGIN
	IF key IS NULL THEN
		RETURN '{}';
	END IF;
	-- If the planner saw the consumer, it could choose idem_outbox_age while the table is empty.
	RETURN ARRAY(
		WITH candidate AS MATERIALIZED (
			SELECT id, consumer_id, headers FROM @private@.idem_outbox
			WHERE hashtext(headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key']) = hashtext(key)
			  AND headers #>> ARRAY[@private@._idem_properties_header(), 'idempotency_key'] IS NOT NULL
			UNION ALL
			SELECT id, consumer_id, headers FROM @private@.idem_outbox WHERE id = own_id)
		SELECT id FROM candidate WHERE consumer_id = c AND record_id = @private@._idem_effect_record(id, headers));
END $$;

-- Deletes or replays the outgoing message of an effect, once the caller has settled its record.
-- The runners lock that record first too.
CREATE OR REPLACE FUNCTION @private@._idem_settle_effect(c int, record_id text, has_happened bool)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	ids uuid[] := @private@._idem_effect_messages(c, record_id);
BEGIN
	IF has_happened THEN
		PERFORM @private@._idem_dismiss_unsent(ids);
	ELSE
		PERFORM @private@._idem_replay_unsent(ids);
		-- The settled attempt's error must not pass for the answer to the next one.
		UPDATE @private@.idem_outbox SET error = NULL, cause = NULL WHERE id = ANY (ids);
	END IF;
END $$;

---- Settling an entry, a cause, a line or all of a consumer's failures

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @private@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE
		WHEN entry = 'letter' THEN '{replay,forget,dismiss,restore}'
		WHEN entry = 'unsent' THEN '{replay,skip,dismiss,discard}'
		WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,adopt}'
		WHEN attempt IS NOT NULL THEN '{complete,abandon,done,redo}' END;
BEGIN
	IF entry IS NULL OR action IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry and action must not be null';
	ELSIF actions IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Pass the column entry of idem_attention.';
	ELSIF action <> ALL (actions) THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized action "%s" for entry "%s"', action, entry),
			HINT = format('Use one of %s.', array_to_string(actions, ', '));
	END IF;
	RETURN attempt;
END $$;

-- idem_settle() for any entry but an attempt's.
CREATE OR REPLACE FUNCTION @private@._idem_settle(c int, id text, entry text, action text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letter(c, id, action);
	ELSIF action = 'adopt' THEN
		RETURN @private@._idem_adopt_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'));
	ELSIF entry <> 'unsent' THEN
		RETURN @private@._idem_dismiss_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'));
	ELSIF action = 'dismiss' THEN
		RETURN @private@._idem_dismiss_listed_unsent(c, id);
	ELSIF action = 'skip' THEN
		RETURN @private@._idem_skip_unsent(c, id);
	ELSIF action = 'discard' THEN
		RETURN @private@._idem_dismiss_unsent(ARRAY(
			SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
	END IF;
	RETURN @private@._idem_replay_unsent(ARRAY(
		SELECT m.id FROM @private@._idem_sent_under(c, _idem_settle.id) m)) > 0;
END $$;

-- The default of message_ids.  It is not NULL, because array_agg() yields that for no rows.
CREATE OR REPLACE FUNCTION @private@._idem_all_ids() RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN '[0:0]={""}'::text[];

-- idem_replay()
CREATE OR REPLACE FUNCTION @private@._idem_replay(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	wanted text COLLATE "C";
	unsent uuid[];
	replayed bigint := 0;
BEGIN
	IF ids IS NULL OR since IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'message_ids and since must not be null',
			HINT = 'Omit them for all messages, or pass an empty array for none.';
	ELSIF ids = @private@._idem_all_ids() THEN
		PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
		ids := ARRAY(SELECT message_id::text FROM @private@.idem_letter
					 WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL);
		unsent := ARRAY(SELECT id FROM @private@.idem_outbox
						WHERE consumer_id = c AND stored_at >= since);
	ELSE
		PERFORM @private@._idem_adopt_letter(c, named) FROM unnest(ids) named;
		unsent := ARRAY(
			SELECT m.id FROM unnest(ids) named, @private@._idem_sent_under(c, named) m
			WHERE m.stored_at >= since);
	END IF;

	-- Key order keeps overlapping calls from deadlocking.
	FOR wanted IN SELECT DISTINCT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		replayed := replayed + @private@._idem_replay_letter(c, wanted, since)::int;
	END LOOP;
	RETURN replayed + @private@._idem_replay_unsent(unsent);
END $$;

-- Replays or dismisses the open letters of a cause, and returns how many.  It skips
-- those that are being retried, because a handler may take a minute.
CREATE OR REPLACE FUNCTION @private@._idem_settle_letters(
	c int, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	moment timestamptz;
	settled bigint := 0;
BEGIN
	PERFORM @private@._idem_adopt_some_letters(c, NULL::int);
	FOR letter IN
		SELECT message_id::text AS id, kind FROM @private@._idem_letters
		WHERE consumer_id = c AND superseded = 0 AND settled_at IS NULL AND NOT is_waiting
		  AND cause = wanted AND (first_at > until) IS NOT TRUE
		ORDER BY message_id
	LOOP
		IF action = 'dismiss' AND letter.kind <> 'position' THEN
			CONTINUE WHEN NOT @private@._idem_try_lock_record(c, letter.id);
		END IF;
		PERFORM FROM @private@.idem_letter
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 FOR UPDATE SKIP LOCKED;
		CONTINUE WHEN NOT FOUND;
		-- A retry may have failed in another way since the loop began.
		PERFORM FROM @private@._idem_letters
		WHERE consumer_id = c AND message_id = letter.id AND superseded = 0 AND cause = wanted;
		CONTINUE WHEN NOT FOUND;

		IF action = 'dismiss' THEN
			moment := coalesce(moment, clock_timestamp());
			settled := settled + @private@._idem_close_unprocessed_at(c, letter.id, 'dismissed', moment)::int;
		ELSE
			settled := settled + @private@._idem_replay_letter(c, letter.id, NULL::timestamptz)::int;
		END IF;
	END LOOP;
	RETURN settled;
END $$;

-- idem_settle_cause().  until: the latest time of first storing that is meant.
CREATE OR REPLACE FUNCTION @private@._idem_settle_cause(
	c int, entry text, wanted text, action text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	unsent uuid[];
BEGIN
	IF num_nulls(entry, wanted, action, until) > 0 THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry, cause, action and until must not be null',
			HINT = 'Pass the columns entry and cause of idem_causes. Omit until for no limit.';
	ELSIF entry NOT IN ('letter', 'unsent') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Use letter or unsent.';
	ELSIF action NOT IN ('replay', 'dismiss') THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s"', action),
			HINT = 'Use replay or dismiss.';
	END IF;

	IF entry = 'letter' THEN
		RETURN @private@._idem_settle_letters(c, wanted, action, until);
	END IF;
	unsent := ARRAY(
		SELECT id FROM @private@.idem_outbox
		WHERE consumer_id = c AND coalesce(cause, @private@._idem_cause(error)) = wanted
		  AND (stored_at > until) IS NOT TRUE);
	RETURN CASE action WHEN 'dismiss' THEN @private@._idem_dismiss_unsent(unsent)
					   ELSE @private@._idem_replay_unsent(unsent) END;
END $$;

-- idem_dismiss_line().  until: the latest time of first storing that is meant.
-- It waits for a running try, because that letter would go on blocking the key if it failed.
CREATE OR REPLACE FUNCTION @private@._idem_dismiss_line(c int, line text, until timestamptz)
RETURNS bigint LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	ids text[] := ARRAY(
		SELECT message_id::text FROM @private@.idem_letter
		WHERE consumer_id = c AND key = line AND settled_at IS NULL AND (first_at > until) IS NOT TRUE
		ORDER BY held, place);
	id text COLLATE "C";
	moment timestamptz := clock_timestamp();
	dismissed bigint := 0;
BEGIN
	IF line IS NULL OR until IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'key and until must not be null',
			HINT = 'Pass the columns consumer and key of idem_lines. Omit until for no limit.';
	END IF;
	-- The other decisions lock in this order too.
	FOR id IN SELECT named COLLATE "C" FROM unnest(ids) named ORDER BY 1 LOOP
		dismissed := dismissed + @private@._idem_close_unprocessed_at(c, id, 'dismissed', moment)::int;
	END LOOP;
	RETURN dismissed;
END $$;

-- idem_undo_dismissal().  Each letter is parked, or due when it was before.
CREATE OR REPLACE FUNCTION @private@._idem_undo_dismissal(c int, dismissed_at timestamptz)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	lines text[] := '{}';
	restored bigint := 0;
BEGIN
	IF dismissed_at IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'dismissed_at must not be null',
			HINT = 'Pass the columns consumer and dismissed_at of idem_dismissals.';
	END IF;
	FOR letter IN
		SELECT message_id::text, key FROM @private@.idem_letter
		WHERE consumer_id = c AND superseded = 0 AND settled_as = 'dismissed' AND settled_at = dismissed_at
		ORDER BY message_id
	LOOP
		CONTINUE WHEN NOT @private@._idem_undismiss(c, letter.message_id);
		restored := restored + 1;
		lines := array_append(lines, letter.key);
	END LOOP;

	-- Once for each line, because arranging reads past all that this transaction has changed.
	PERFORM @private@._idem_rejoin_line(c, line)
	FROM (SELECT DISTINCT unnest(lines) COLLATE "C") restored_lines(line) WHERE line IS NOT NULL;
	RETURN restored;
END $$;

-- For idem_erase().  A decision on a cause is recorded as "messages: 3, cause: ...", and the
-- cause can quote a message.  Nothing says which messages it covered, and they may have failed
-- differently or expired since.  So a cause stays only if a remaining message has it too.
CREATE OR REPLACE FUNCTION @private@._idem_erase_causes(c int, consumer_name text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	summary CONSTANT text := '^messages: [0-9]+, cause: (.*)';
BEGIN
	-- Without the locks, two erasures would each see the other's message remain.
	PERFORM FROM @private@.idem_resolution
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary ORDER BY resolved_at FOR UPDATE;

	UPDATE @private@.idem_resolution SET message_id = split_part(message_id, ',', 1)
	WHERE consumer = consumer_name COLLATE "C" AND message_id ~ summary
	  AND substring(message_id FROM summary) IN (
		SELECT substring(message_id FROM summary) FROM @private@.idem_resolution
		EXCEPT SELECT cause FROM @private@.idem_letter WHERE consumer_id = c
		EXCEPT SELECT cause FROM @private@.idem_outbox WHERE consumer_id = c);
END $$;

---- What needs an operator
--
-- A view calls functions with its reader's privileges, so these use no private one.
-- Whatever reads a body is in the outermost SELECT list, where the planner drops it
-- unless the query asks for that column.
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
		   NULL::jsonb, NULL::bytea, NULL::jsonb, effect_error
	FROM (@unfinished@) r LEFT JOIN LATERAL (
		-- An effect's outgoing message.  An error that does not name the record is no answer to this
		-- attempt.  If the effect has an idempotency window, the packages store the error as:
		--
		--     HTTPError: 503
		--     The outcome of effect:KEY is unknown. A runner may repeat the call within 86340 seconds of the first.
		--
		-- That time counts from the record, which a repetition keeps.  The second line is a format that
		-- released packages write, so this must always read it.  They cut the first line to make it fit.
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
		   NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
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

---- Dead letters and backlogs
--
-- The rules above idem_attention hold for these views too.

CREATE OR REPLACE VIEW @schema@.idem_dead_letters AS
SELECT message_id, c.name AS consumer, CASE WHEN allowed THEN @schema@.idem_error_text(error) END AS error,
	   CASE WHEN allowed THEN coalesce(payload, to_jsonb(encode(body, 'escape'))) END AS payload,
	   first_at AS since, settled_at, state, failures, due_at,
	   CASE WHEN allowed THEN body END AS body, CASE WHEN allowed THEN headers END AS headers,
	   settled_as, CASE WHEN allowed THEN coalesce(cause, @schema@.idem_cause(error)) END AS cause,
	   CASE WHEN allowed THEN @schema@.idem_body_text(body, payload) END AS body_text
FROM (
	SELECT consumer_id, message_id, error, cause, payload, first_at, settled_at, state,
		   failures, due_at, body, headers,
		   CASE WHEN superseded > 0 AND settled_at IS NOT NULL THEN 'superseded'
				ELSE settled_as END AS settled_as
	FROM @private@._idem_letters WHERE NOT (is_waiting AND is_untried)
	UNION ALL
	-- Mismatches that are not also a letter's content, and letters of versions before 1.3
	SELECT consumer_id, message_id, content ->> 'reason', NULL, content -> 'payload',
		   first_at, dismissed_at,
		   CASE WHEN dismissed_at IS NOT NULL THEN 'settled' WHEN fingerprint <> '' THEN 'mismatch'
				WHEN content = delivered_to THEN 'parked' ELSE 'superseded' END,
		   CASE fingerprint WHEN '' THEN 1 END, NULL, NULL, content -> 'headers',
		   CASE WHEN dismissed_at IS NOT NULL AND fingerprint <> '' THEN 'mismatch' END
	FROM @schema@.idem_quarantine q,
		 jsonb_array_elements(coalesce(delivered_to -> 'earlier', '[]') || delivered_to) content
	WHERE delivered_to -> 'reason' IS NOT NULL AND NOT EXISTS (
		SELECT FROM @schema@.idem_letter l
		WHERE (l.consumer_id, l.message_id, l.fingerprint) =
			  (q.consumer_id, q.message_id, q.fingerprint)
		  AND (l.settled_at IS NULL OR q.dismissed_at IS NOT NULL))
) contents
LEFT JOIN @schema@.idem_consumer c USING (consumer_id),
	 (SELECT @lists_payloads@) reader(allowed);
COMMENT ON VIEW @schema@.idem_dead_letters IS
'dead letters and the contents of mismatches, one row for each content, '
'including those settled in the last two retentions';

CREATE OR REPLACE VIEW @schema@.idem_dismissals AS
SELECT c.name AS consumer, l.settled_at AS dismissed_at,
	   -- A line goes by the cause of its first letter.
	   CASE WHEN @reads_payloads@ THEN coalesce(min(l.cause) FILTER (WHERE NOT l.held),
												min(coalesce(l.cause, @schema@.idem_cause(l.reason)))) END AS cause,
	   count(*) AS messages
FROM @schema@.idem_letter l JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE l.settled_as = 'dismissed' AND l.superseded = 0
GROUP BY c.name, l.settled_at;
COMMENT ON VIEW @schema@.idem_dismissals IS
'dismissed letters that are still stored, one row for each decision; see idem_undo_dismissal()';

-- For each sender with unsent messages, due_at is when a relay should next act, or should have.
-- Of the held messages' timers only the latest counts, since a take rechecks only some at a time.
CREATE OR REPLACE VIEW @private@._idem_senders AS
SELECT consumer_id, count(*) AS messages, min(stored_at) AS oldest_at, least(
	min(coalesce(due_at, stored_at)) FILTER (WHERE held IS NULL AND due_at IS DISTINCT FROM 'infinity'),
	max(due_at) FILTER (WHERE held AND due_at <> 'infinity'),
	-- Held by version 1.3
	max(stored_at) FILTER (WHERE held IS NULL AND parked IS NULL AND due_at = 'infinity')) AS due_at
FROM @schema@.idem_outbox GROUP BY consumer_id;

CREATE OR REPLACE VIEW @schema@.idem_backlog AS
SELECT c.name AS consumer,
	   count(*) FILTER (WHERE kind = 'received') AS received,
	   count(*) FILTER (WHERE kind = 'retrying') AS retrying,
	   count(*) FILTER (WHERE kind = 'parked') AS parked,
	   count(*) FILTER (WHERE kind = 'mismatch') AS mismatches,
	   coalesce(sender.messages, 0) AS unsent,
	   least(min(since), sender.oldest_at) AS oldest_at,
	   count(*) FILTER (WHERE kind = 'held') AS held,
	   sender.due_at AS unsent_due_at
FROM @schema@.idem_consumer c LEFT JOIN (
	SELECT consumer_id, CASE WHEN is_waiting AND state <> 'held' THEN 'received' ELSE state END, first_at
	FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0
	UNION ALL
	SELECT consumer_id, CASE fingerprint WHEN '' THEN 'parked' ELSE 'mismatch' END, first_at
	FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL
) stored (consumer_id, kind, since) USING (consumer_id)
LEFT JOIN @private@._idem_senders sender USING (consumer_id)
GROUP BY c.name, sender.messages, sender.oldest_at, sender.due_at;
COMMENT ON VIEW @schema@.idem_backlog IS
'for each consumer, how many messages are stored and not yet processed or sent';

---- Failures by cause
--
-- The rules above idem_attention hold for this view too, and its letters are those of that view.

-- A FULL JOIN is never a nested loop.  With statistics that say there is no consumer, as after an
-- ANALYZE during their registration, an inner join would read all failures for each consumer.
-- A condition on the consumer turns it into an ordinary join, which can use the indexes.
CREATE OR REPLACE VIEW @schema@.idem_causes AS
SELECT consumer, entry, CASE WHEN allowed THEN cause END AS cause, count(*) AS messages,
	   count(*) FILTER (WHERE is_parked) AS parked,
	   count(*) FILTER (WHERE due_at <= clock_timestamp()) AS due,
	   min(since) AS first_at, max(since) AS last_at
FROM (
	SELECT c.name, text 'letter', cause, first_at, is_parked, due_at, l.consumer_id = c.consumer_id
	FROM (
		SELECT consumer_id, cause, first_at, state = 'parked' AS is_parked, due_at
		FROM @private@._idem_letters WHERE settled_at IS NULL AND superseded = 0 AND NOT is_waiting
		UNION ALL
		-- Letters of versions before 1.3
		SELECT consumer_id, @schema@.idem_cause(delivered_to ->> 'reason'), first_at, true, NULL
		FROM @schema@.idem_quarantine WHERE dismissed_at IS NULL AND fingerprint = ''
	) l FULL JOIN @schema@.idem_consumer c ON l.consumer_id = c.consumer_id
	UNION ALL
	SELECT c.name, 'unsent', coalesce(o.cause, @schema@.idem_cause(o.error)), o.stored_at,
		   o.parked IS TRUE, CASE WHEN o.held IS NULL THEN o.due_at END, o.consumer_id = c.consumer_id
	FROM (SELECT consumer_id, cause, error, stored_at, parked, held, due_at
		  FROM @schema@.idem_outbox WHERE error IS NOT NULL
	) o FULL JOIN @schema@.idem_consumer c ON o.consumer_id = c.consumer_id
) failures (consumer, entry, cause, since, is_parked, due_at, is_matched),
	 (SELECT @reads_payloads@) reader(allowed)
GROUP BY 1, 2, 3 HAVING bool_or(is_matched);
COMMENT ON VIEW @schema@.idem_causes IS
'open dead letters and unsent messages that have failed, grouped by consumer and masked error; '
'see idem_settle_cause()';

---- The lines of keys

CREATE OR REPLACE VIEW @schema@.idem_keyed_letters AS
SELECT c.name AS consumer, key, place, message_id, held,
	   CASE WHEN is_waiting AND NOT held THEN 'received' ELSE state END AS state,
	   CASE WHEN @reads_payloads@ AND NOT (is_waiting AND is_untried) THEN cause END AS cause,
	   first_at AS since, due_at
FROM @private@._idem_letters JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE key IS NOT NULL AND settled_at IS NULL;
COMMENT ON VIEW @schema@.idem_keyed_letters IS
'open letters that have a key; those of one key are processed in the order of their places';

-- Lines grow faster than statistics are gathered, and a join could then take quadratic time.
CREATE OR REPLACE VIEW @schema@.idem_lines AS
SELECT DISTINCT ON (consumer, key) consumer, key, message_id, state, cause, since, due_at,
	   count(*) OVER (PARTITION BY consumer, key ORDER BY place
					  ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) - 1 AS waiting,
	   held
FROM @schema@.idem_keyed_letters ORDER BY consumer, key, place;
COMMENT ON VIEW @schema@.idem_lines IS
'for each key that has open letters, the first one and how many wait behind it';

CREATE OR REPLACE VIEW @schema@.idem_ordering_keys AS
SELECT DISTINCT ON (c.name, ordering_key) c.name AS consumer, ordering_key, id, message_id, destination,
	   CASE WHEN parked THEN 'parked' WHEN error IS NOT NULL OR failures > 1 THEN 'retrying'
			WHEN taken THEN 'taken' ELSE 'new' END AS state,
	   CASE WHEN @reads_payloads@ THEN cause END AS cause,
	   stored_at AS since, nullif(due_at, 'infinity') AS due_at,
	   count(*) OVER (PARTITION BY c.name, ordering_key) - 1 AS waiting
FROM @schema@.idem_outbox JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE ordering_key IS NOT NULL ORDER BY c.name, ordering_key, place;
COMMENT ON VIEW @schema@.idem_ordering_keys IS
'for each ordering key that has unsent messages, the first one and how many wait behind it';

---- Consumers whose failures keep growing
--
-- A runner acknowledges what it has stored, so the broker's queue stays empty in an outage.
-- The sign of one is that many messages have been failing for a while.  A passing error
-- is over within five minutes, and a few bad messages are fewer than ten.
--
-- A parked message counts only during its first hour.  That covers a consumer that parks
-- every message at once, and leaves out what an earlier incident has left behind.

CREATE OR REPLACE VIEW @private@._idem_failing_consumers AS
SELECT c.name AS consumer, entry, count(*) AS messages,
	   count(*) FILTER (WHERE since > moment - interval '5 minutes') AS recent,
	   min(since) AS since, mode() WITHIN GROUP (ORDER BY cause) AS cause
FROM (SELECT clock_timestamp()) clock(moment), (
	SELECT consumer_id, 'letter', first_at, state = 'parked', cause
	FROM @private@._idem_letters
	WHERE settled_at IS NULL AND superseded = 0 AND NOT is_untried AND NOT is_waiting
	UNION ALL
	SELECT consumer_id, 'unsent', stored_at, parked IS TRUE, coalesce(cause, @schema@.idem_cause(error))
	FROM @schema@.idem_outbox WHERE error IS NOT NULL
) failures (consumer_id, entry, since, is_parked, cause)
JOIN @schema@.idem_consumer c USING (consumer_id)
WHERE NOT is_parked OR since > moment - interval '1 hour'
GROUP BY c.name, entry
HAVING count(*) FILTER (WHERE since <= moment - interval '5 minutes') >= 10;

CREATE OR REPLACE VIEW @schema@.idem_failing_consumers AS
SELECT consumer, entry, messages, recent, since, CASE WHEN @reads_payloads@ THEN cause END AS cause
FROM @private@._idem_failing_consumers;
COMMENT ON VIEW @schema@.idem_failing_consumers IS
'consumers with ten or more dead letters or unsent messages that have been failing for five minutes';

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

-- Checks the argument of idem_set_retention(), and returns the retention that is in force until then.
CREATE OR REPLACE FUNCTION @private@._idem_check_new_retention(retention interval) RETURNS interval
LANGUAGE plpgsql AS $$
DECLARE
	minimum interval;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''. In a test, make records older with idem_age().';
	END IF;

	PERFORM @private@._idem_require_acl('idem_set_retention'), @private@._idem_check_writable('idem_set_retention');
	minimum := @private@._idem_lock_min_retention();
	IF retention < minimum THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('a retention of %s is below the minimum of %s', retention, minimum),
			DETAIL = 'Maintenance would remove older records, and those messages would be processed again if they are redelivered.',
			HINT = @private@._idem_lowering_hint(retention);
	END IF;
	RETURN @private@._idem_retention();
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_log_shortening(previous interval) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_retention() < previous THEN
		RAISE LOG 'idem_set_retention() shortens the retention from % to %', previous, @private@._idem_retention()
		USING DETAIL = format('Older records of database "%s" will be deleted.', current_database());
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_min_retention(retention interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous interval;
BEGIN
	PERFORM @private@._idem_require_own_code();
	IF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the minimum retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''.';
	END IF;

	PERFORM @private@._idem_require_acl('idem_set_min_retention'), @private@._idem_check_writable('idem_set_min_retention');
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
		RAISE WARNING 'the minimum of % is removed, and the retention is now %', previous, @private@._idem_retention()
		USING DETAIL = 'Maintenance removes older records.',
			  HINT = 'To keep a minimum, call idem_set_min_retention() again in the same transaction.';
	END IF;
END $$;

---- Granting access
--
-- Each edition lists its objects in _idem_members().  A name that an edition lacks is ignored.

-- After a restore without privileges, the portable edition's functions have no ACL, so PUBLIC may execute them.
-- Those that affect all consumers have no consumer's owner to check, and call this instead.
CREATE OR REPLACE FUNCTION @private@._idem_require_acl(function name) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM FROM pg_proc
	WHERE pronamespace = @home@::regnamespace AND proname = function AND prosecdef AND proacl IS NULL
	  AND NOT pg_has_role(coalesce(nullif(current_setting('role'), 'none')::name, session_user), proowner, 'USAGE');
	IF FOUND THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied for function %s', function),
			DETAIL = 'The inbox has lost its privileges, as after a restore without them.',
			HINT = format('Have role %s repeat its calls of idem_grant().', @owner@);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_grant(role name, kind text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.  The stubs of removed functions
	-- are granted too, so that their callers get the error that names the successor.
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
	pure text[] := '{cause, error_text, body_text, text, clock, fingerprint, cloudevent_id, short_id, message_id%, auto_register}';
	helpers regprocedure[];

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
								 WHEN 'application' THEN consumer || operator || '{setup}'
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
			HINT = 'Use application, consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	-- After a restore without privileges, not even this function has an ACL.  A GRANT would then store
	-- PUBLIC's access, as if that were deliberate.
	FOR granted IN
		SELECT oid::regprocedure FROM pg_proc
		WHERE pronamespace = home AND proname ~ '^(idem_|_idem_(?!setup_))' AND proowner = owner AND proacl IS NULL
		  AND substr(proname, 6) NOT LIKE ALL (pure)
		  AND (SELECT proacl IS NULL FROM pg_proc WHERE oid = format('%s.idem_grant(name, text)', home)::regprocedure)
	LOOP
		EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', granted);
	END LOOP;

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
		   OR kind IN ('application', 'backup', 'replication') AND m.is_stored
	LOOP
		EXECUTE format('GRANT %s TO %I', granted, role);
	END LOOP;

	-- Together with EXECUTE on idem_setup(), this is the right to act for every consumer.  A privilege
	-- follows its role through dumps and renames, and this one allows nothing else, because the column
	-- is not unique.  ON ALL TABLES and default privileges never grant on a column.  A script that copies
	-- grants from information_schema does, which is why the column's privilege is not enough.
	IF kind = 'application' THEN
		EXECUTE format('GRANT REFERENCES (owner) ON %s.idem_consumer TO %I', home, role);
	END IF;

	IF kind IN ('application', 'consumer', 'monitor', 'operator') THEN
		helpers := ARRAY(SELECT m.id FROM @private@._idem_members() m
						 WHERE m.privilege = 'EXECUTE' AND substr(m.name, 6) LIKE ANY (pure));
	END IF;
	IF kind IN ('application', 'monitor', 'operator') AND '@edition@' = 'extension' THEN
		helpers := helpers || ARRAY[to_regprocedure(format('%1$s.text(%1$s.idem_message_id)', home)),
									to_regprocedure('@private@._idem_stall()'), to_regprocedure('@private@._idem_retention()'),
									to_regprocedure('@private@._idem_min_retention()')];
	END IF;
	IF kind IN ('application', 'operator') THEN
		helpers := helpers || ARRAY(SELECT oid::regprocedure FROM pg_proc
									WHERE pronamespace = '@private@'::regnamespace AND starts_with(proname, '_idem_setup_'));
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
-- idem_setup() and its steps run with the caller's rights.  A role that repeats the call cannot use the
-- private schema, and older dumps grant it none of the steps.  So PUBLIC may execute them, only
-- idem_setup() calls them, and its body is bound at installation, which needs no USAGE on their schema.

-- The roles to which idem_grant() has given the kind "application".
CREATE OR REPLACE FUNCTION @private@._idem_setup_applications() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN ARRAY(
		SELECT a.grantee FROM pg_attribute c, aclexplode(c.attacl) a
		WHERE c.attrelid = format('%s.idem_consumer', home)::regclass AND c.attname = 'owner' AND a.privilege_type = 'REFERENCES'
		  AND has_function_privilege(a.grantee, format('%s.idem_setup(text[], name, bool)', home), 'EXECUTE'));
END $$;

-- The role that gets the access.
CREATE OR REPLACE FUNCTION @private@._idem_setup_role(named name, applications oid[]) RETURNS name
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	database_owner pg_roles;
	owner_is_set_up bool;
	chosen name := named;
BEGIN
	SELECT r.* INTO database_owner FROM pg_database d JOIN pg_roles r ON r.oid = d.datdba WHERE d.datname = current_database();
	owner_is_set_up := has_function_privilege(
		database_owner.oid, format('%s.idem_setup(text[], name, bool)', @home@::regnamespace), 'EXECUTE');

	IF chosen IS NOT NULL THEN
		RETURN chosen;
	ELSIF NOT pg_has_role(@owner@::oid, 'USAGE') THEN
		-- A caller that would be refused for the database's owner registers for the role through which it
		-- acts for all.  If logins rotate, that is their group.
		IF NOT (owner_is_set_up AND pg_has_role(database_owner.oid, 'USAGE')) THEN
			SELECT rolname INTO chosen FROM pg_roles WHERE oid = ANY (applications) AND pg_has_role(oid, 'USAGE')
			ORDER BY rolname <> current_user, rolname LIMIT 1;
		END IF;
	ELSIF database_owner.rolcreaterole AND pg_has_role(database_owner.oid, 'MEMBER') AND NOT owner_is_set_up THEN
		-- That is a provider's group of administrators, to which all of the server's users may belong.
		SELECT rolname INTO chosen FROM pg_roles WHERE rolname = current_user AND NOT rolsuper;
	END IF;
	-- Not pg_database_owner, which would lock the application out of a database that changes hands.
	RETURN coalesce(chosen, database_owner.rolname);
END $$;

-- Checks the arguments and the caller, and waits for other calls.
CREATE OR REPLACE FUNCTION @private@._idem_setup_begin(consumers text[], role name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	consumer text;
BEGIN
	-- idem_register() would refuse it too, but only after each query had copied it.
	FOREACH consumer IN ARRAY coalesce(consumers, '{}') LOOP
		IF octet_length(consumer) > 1024 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'consumer is too long', DETAIL = 'A name can have 1024 bytes.';
		END IF;
	END LOOP;
	IF consumers IS NULL OR EXISTS (SELECT FROM unnest(consumers) name WHERE name IS NULL) THEN
		RAISE null_value_not_allowed USING MESSAGE = 'consumers must not be null or contain nulls';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role),
			HINT = 'Create the application''s role first.';
	END IF;

	-- Several instances of an application may migrate at once.  The portable installer takes this lock too.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext(nspname)) FROM pg_namespace WHERE oid = home;

	IF NOT pg_has_role(inbox_owner::oid, 'USAGE') AND NOT (
		pg_has_role(role, 'USAGE') AND has_function_privilege(role, format('%s.idem_setup(text[], name, bool)', home), 'EXECUTE'))
	THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied to set up the inbox for role "%s"', role),
			HINT = format('If the inbox serves one application, have role %s run SELECT %s.idem_grant(%L, ''application''); '
						  'and omit "role". Otherwise, pass the application''s role as "role", '
						  'or call it as role %1$s, which owns the inbox.', inbox_owner, home, current_user);
	END IF;
END $$;

-- Whether the guards are to be turned on now.  A repeated call ends an opt-out of require_finish only if it asks to.
CREATE OR REPLACE FUNCTION @private@._idem_setup_needs_guard(role name, guards bool, applications oid[]) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	is_guarded bool;
	is_waived bool;
	has_consumers bool;
BEGIN
	IF '@edition@' = 'portable' THEN
		EXECUTE format('SELECT NOT bool_or(auto_register), bool_or(is_waived) FROM %s.idem_setting', home) INTO is_guarded, is_waived;
	ELSE
		is_waived := NOT nullif(current_setting('idem_inbox.require_finish', true), '')::bool;
		EXECUTE format('SELECT NOT %s.idem_auto_register(NULL::bool)', home) INTO is_guarded;
	END IF;
	IF is_guarded OR guards IS NOT NULL THEN
		RETURN (is_guarded IS NOT TRUE OR is_waived IS TRUE) AND guards IS TRUE;
	END IF;

	-- An application that may claim, but has not yet, would be refused too.
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	IF has_consumers OR EXISTS (
		SELECT FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.pronamespace = home AND p.proname ~ '^idem_(claim|deliver|begin|receive|send|enqueue)'
		  AND a.grantee <> ALL (applications || p.proowner || quote_ident(role)::regrole::oid))
	THEN
		RAISE WARNING 'the guards were left as they are, because the inbox is already in use'
		USING DETAIL = 'Refusing unregistered consumers would affect every application in this database.',
			  HINT = 'Once each application registers its consumers, pass guards => true. To leave them as they are, pass guards => false.';
		RETURN false;
	END IF;
	RETURN true;
END $$;

-- Turns auto_register off, and require_finish on again if it is off.
CREATE OR REPLACE FUNCTION @private@._idem_setup_guard() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	owned text := CASE '@edition@' WHEN 'portable' THEN 'inbox' ELSE 'database' END;
	owner regrole := CASE owned WHEN 'inbox' THEN @owner@::oid
					 ELSE (SELECT datdba FROM pg_database WHERE datname = current_database()) END;
	updated bigint;
	has_consumers bool;
BEGIN
	IF NOT pg_has_role(owner::oid, 'USAGE') THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied to turn on the guards',
			HINT = format('Call it as role %s, which owns the %s, or pass guards => false.', owner, owned);
	ELSIF '@edition@' = 'extension' THEN
		-- This also loads the library, which defines the setting.
		EXECUTE format('SELECT %s.idem_auto_register(false)', home);
		IF NOT current_setting('idem_inbox.require_finish')::bool THEN
			EXECUTE format('ALTER DATABASE %I SET idem_inbox.require_finish = on', current_database());
			PERFORM set_config('idem_inbox.require_finish', 'on', false);
		END IF;
		RETURN;
	END IF;

	EXECUTE format('UPDATE %s.idem_setting SET auto_register = false, require_finish = true WHERE only_row', home);
	GET DIAGNOSTICS updated = ROW_COUNT;
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_consumer)', home) INTO has_consumers;
	IF updated = 0 AND has_consumers THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
			DETAIL = 'A new row would have the default retention, which could expire records too early.',
			HINT = 'Call idem_set_retention() first.';
	ELSIF updated = 0 THEN
		-- A database that was built from a schema dump has no row.
		EXECUTE format('INSERT INTO %s.idem_setting (auto_register) VALUES (false)', home);
	END IF;
END $$;

-- Grants the access, if the caller owns the inbox.  Returns whether the role had none before.
CREATE OR REPLACE FUNCTION @private@._idem_setup_grant(role name) RETURNS bool
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	setup regprocedure := format('%s.idem_setup(text[], name, bool)', home);
	is_new bool := NOT has_function_privilege(role, setup, 'EXECUTE');
BEGIN
	IF NOT pg_has_role(@owner@::oid, 'USAGE') THEN
		RETURN false;
	END IF;
	EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', setup, role);
	-- GRANT replaces the latest version of a catalog row.  If another call has committed since
	-- our snapshot, queries now see both ours and the version that the other call has replaced.
	-- The casts prevent an index scan, which returns only one of them if they share a page.
	IF (SELECT count(*) FROM pg_proc WHERE oid::int8 = setup::oid::int8) > 1 THEN
		RAISE serialization_failure USING MESSAGE = 'the inbox was set up concurrently',
			HINT = 'Repeat the transaction, or use READ COMMITTED.';
	END IF;
	EXECUTE format('SELECT %s.idem_grant(%L::name, kind) FROM unnest(%L::text[]) kind', home, role, '{consumer, operator, backup}');
	RETURN is_new;
END $$;

-- Registers the consumers, and points out the others to a new role.  For a consumer that exists,
-- idem_register() changes the owner.  The names are parameters, or an error would repeat a huge one.
CREATE OR REPLACE FUNCTION @private@._idem_setup_consumers(consumers text[], role name, applications oid[], is_new bool)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home regnamespace := @home@;
	inbox_owner regrole := @owner@;
	acts_for_all bool := EXISTS (SELECT FROM unnest(applications) r WHERE pg_has_role(role, r, 'USAGE'));
	consumer text;
	holder name;
	others text[];
	parameter CONSTANT text := '$' || '1';	-- in two parts, or a migration tool would take it for its own
BEGIN
	FOREACH consumer IN ARRAY consumers LOOP
		EXECUTE format('SELECT owner FROM %s.idem_consumer WHERE name = %s', home, parameter) INTO holder USING consumer;
		IF to_regrole(quote_ident(holder)) IS NOT NULL THEN
			CONTINUE WHEN acts_for_all OR pg_has_role(role, holder, 'USAGE');
			-- A consumer moves only if its owner keeps access.  The inbox's owner acts for all.
			IF NOT pg_has_role(holder, role, 'USAGE') AND NOT pg_has_role(holder, inbox_owner::oid, 'USAGE') THEN
				RAISE insufficient_privilege USING MESSAGE = format('consumer "%s" belongs to role "%s"', consumer, holder),
					HINT = format('If both roles serve one application, have role %1$s run SELECT %2$s.idem_grant(%4$L, ''application''); '
								  'and repeat this call. To replace the old role instead, hand the consumer over: as role %1$s, '
								  'run SELECT %2$s.idem_register(%3$L, owner => %4$L); and repeat this call. '
								  'Only another application should choose another name.', inbox_owner, home, consumer, role);
			END IF;
		END IF;
		EXECUTE format('SELECT %s.idem_register(%s, NULL::interval, NULL::interval, %L::name, NULL::bool)', home, parameter, role)
		USING consumer;
	END LOOP;

	IF is_new THEN
		EXECUTE format('SELECT array_agg(name ORDER BY name) FROM %s.idem_consumer
						WHERE pg_has_role(%L::name, to_regrole(quote_ident(owner))::oid, ''USAGE'') IS NOT TRUE', home, role)
		INTO others;
	END IF;
	IF others IS NOT NULL THEN
		RAISE NOTICE 'role "%" can now read the stored messages of other roles'' consumers, and change their retention', role
		USING DETAIL = format('Those are %s%s.', to_json(others[1]), ' and ' || nullif(cardinality(others) - 1, 0)::text || ' more'),
			  HINT = 'If applications share this inbox, give each its access with idem_grant() instead.';
	END IF;
END $$;

-- Such a body has no variables, so each statement chooses the role again.
CREATE OR REPLACE FUNCTION @schema@.idem_setup(
	consumers text[], role name DEFAULT NULL, guards bool DEFAULT NULL)
RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
	SELECT @private@._idem_setup_begin(consumers, chosen)
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen;

	SELECT @private@._idem_setup_guard()
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen
	WHERE @private@._idem_setup_needs_guard(chosen, guards, applications);

	SELECT @private@._idem_setup_consumers(consumers, chosen, applications, is_new)
	FROM @private@._idem_setup_applications() applications, @private@._idem_setup_role(role, applications) chosen,
		 @private@._idem_setup_grant(chosen) is_new;
END;

---- For users' test suites
--
-- Each edition adjusts its own state in _idem_reset_state() and _idem_age_state().

-- The tables that hold data about messages, in the order in which a retry locks their rows.
CREATE OR REPLACE FUNCTION @private@._idem_message_tables() RETURNS SETOF regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT oid::regclass FROM pg_class
	WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
	  AND relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest', 'idem_setting')
	ORDER BY array_position('{idem_record, idem_letter}', relname) NULLS LAST, oid;
END $$;

-- Runs commands that change whole tables.  No order suits every running consumer, so they
-- start again after a deadlock.  That cannot help if the caller's own locks are the cause.
CREATE OR REPLACE FUNCTION @private@._idem_change_tables(commands text[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	command text;
BEGIN
	FOR tries_left IN REVERSE 4 .. 0 LOOP
		BEGIN
			FOREACH command IN ARRAY commands LOOP
				EXECUTE command;
			END LOOP;
			RETURN;
		EXCEPTION WHEN deadlock_detected THEN
			IF tries_left = 0 THEN
				RAISE;
			END IF;
			PERFORM pg_sleep(0.5);	-- lets the other transaction take the released rows
		END;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_reset() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_require_acl('idem_reset'), @private@._idem_check_writable('idem_reset');
	PERFORM @private@._idem_reset_state();
	-- TRUNCATE would wait for every idle transaction that has read the inbox.  Some
	-- services refuse a DELETE or UPDATE without a WHERE clause.
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('DELETE FROM %s WHERE true', relation) FROM @private@._idem_message_tables() relation));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_age(age interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seconds numeric;
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_require_acl('idem_age'), @private@._idem_check_writable('idem_age');
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;
	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	seconds := extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400;

	PERFORM @private@._idem_age_state(make_interval(secs => seconds));
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('UPDATE %s SET %s WHERE true', relation,
					  string_agg(format('%1$I = %1$I - interval ''%2$s seconds''', attname, seconds), ', '))
		FROM @private@._idem_message_tables() WITH ORDINALITY t(relation, place)
			 JOIN pg_attribute ON attrelid = relation
		WHERE atttypid = 'timestamptz'::regtype AND attgenerated = ''
		GROUP BY relation, place ORDER BY place) ||
		format('UPDATE %s.idem_consumer SET created_at = created_at - interval ''%s seconds'' WHERE true',
			   @home@::regnamespace, seconds));
END $$;

---- Citus: one inbox on the coordinator
--
-- Citus does not know that a transaction has written to an ordinary table, such as the
-- inbox's.  If the work is on a single node, it commits that node first and the record
-- afterwards, so a crash in between repeats the work.  After any write to a table that
-- it manages on the coordinator, it uses two-phase commit instead.
--
-- The table idem_citus is such a table.  It stays empty, because a DELETE that finds
-- nothing counts as a write.  Citus shows it on every node, also on those that are added
-- later, so it tells them that the inbox is elsewhere.  For that reason it cannot belong
-- to the extension: Citus would expect CREATE EXTENSION to make it.
--
-- Each edition prepares for the table in _idem_prepare_for_citus(), and has its writes
-- call _idem_join_citus().  Only PL/pgSQL may name objects of Citus, which can be missing.

CREATE OR REPLACE FUNCTION @private@._idem_has_citus() RETURNS bool LANGUAGE sql STABLE
RETURN to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL;

-- Whether Citus has distributed a table, or manages it in another way.
CREATE OR REPLACE FUNCTION @private@._idem_is_citus_table(relation regclass) RETURNS bool
LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN false;
	END IF;
	RETURN EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid::oid = relation::oid);
END $$;

-- The table idem_citus, or NULL.  We delete from it as the inbox's owner, so it does not
-- count if another role controls it.
CREATE OR REPLACE FUNCTION @private@._idem_citus_table() RETURNS regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE c.relname = 'idem_citus' AND n.oid = to_regnamespace('@citus@')
			  AND pg_has_role(c.relowner, current_user, 'USAGE')
			  AND (pg_has_role(n.nspowner, current_user, 'USAGE') OR n.oid = @home@::regnamespace));
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_require_coordinator() RETURNS void
LANGUAGE plpgsql STABLE AS $$
BEGIN
	-- A query that Citus has sent to a shard runs in a transaction of its own.
	IF (SELECT groupid FROM pg_dist_local_group) <> 0 OR
	   starts_with(current_setting('application_name'), 'citus_internal') THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox can be used only on the Citus coordinator',
			HINT = 'Connect to the coordinator, and call the function in a statement that '
				   'reads no distributed table.';
	END IF;
END $$;

-- Makes the inbox's writes in this transaction atomic with its writes on other nodes.
CREATE OR REPLACE FUNCTION @private@._idem_join_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	relation regclass;
BEGIN
	IF current_setting('idem.joined_citus', true) = 'yes' THEN
		RETURN;
	END IF;
	PERFORM @private@._idem_require_own_code();
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	END IF;
	relation := @private@._idem_citus_table();
	IF relation IS NULL THEN
		RETURN;
	END IF;

	PERFORM @private@._idem_require_coordinator();
	IF NOT @private@._idem_is_citus_table(relation) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('Citus does not manage table %s', relation),
			DETAIL = 'A dump does not include that, and a crash could repeat a message.',
			HINT = 'Call idem_use_citus() again.';
	ELSIF current_setting('citus.enable_local_execution', true) = 'off' THEN
		-- Citus would connect to this server, and might commit that connection first.
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox requires citus.enable_local_execution',
			HINT = 'Reset that setting.';
	END IF;
	DELETE FROM @citus@.idem_citus WHERE true;

	-- The other nodes commit as soon as this one has, so its commit must not get lost.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	PERFORM set_config('idem.joined_citus', 'yes', true);
END $$;

-- The triggers by which an inbox per node refuses work that lacks a claim on its own node.
CREATE OR REPLACE FUNCTION @private@._idem_shard_triggers()
RETURNS TABLE (name name, relation regclass) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT t.tgname, t.tgrelid::regclass
	FROM pg_trigger t JOIN pg_dist_partition d ON d.logicalrelid::oid = t.tgrelid
	WHERE t.tgfoid = to_regproc(format('%s.idem_require_claim', @home@)) AND t.tgenabled <> 'D'
	  AND (d.partmethod <> 'n' OR d.colocationid <> 0);		-- not a table of the coordinator
END $$;

-- In a database with Citus, refuses a claim that might not commit with its work.  Returns
-- whether the cluster is set up for an inbox, which it need not be while it has no nodes.
CREATE OR REPLACE FUNCTION @private@._idem_require_citus_setup() RETURNS bool
LANGUAGE plpgsql STABLE SECURITY DEFINER @settings@ AS $$
BEGIN
	PERFORM @private@._idem_require_own_code();
	IF NOT EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN false;
	ELSIF @private@._idem_citus_table() IS NULL AND NOT EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox is not set up for Citus',
			DETAIL = 'A crash, or a claim on another node, could repeat a message.',
			HINT = format('As the inbox''s owner, run SELECT %s.idem_use_citus() on the coordinator.', @home@);
	END IF;
	RETURN true;
END $$;

-- What is unsafe whether or not idem_use_citus() has been called.
CREATE OR REPLACE FUNCTION @private@._idem_health_distributed(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT 'error', format('Table %s is managed by Citus, but must be an ordinary table.', relation),
		   CASE WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass
							 AND objid = relation::oid AND deptype = 'e')
				THEN '-- Citus cannot undo that for an extension, and new dumps are incomplete; '
					 'restore the inbox and the work from an earlier backup.'
				WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attidentity <> '')
				THEN '-- Citus cannot undo that for this table; '
					 'restore the inbox and the work from an earlier backup.'
				ELSE format('SELECT undistribute_table(%L); '
							'-- then run idem_inbox.sql again, and repeat your grants', relation) END
	FROM unnest(@private@._idem_tables()) relation WHERE @private@._idem_is_citus_table(relation);
END $$;

-- What keeps an inbox on the coordinator from working.
CREATE OR REPLACE FUNCTION @private@._idem_citus_obstacles(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT * FROM @private@._idem_health_distributed()
	UNION ALL
	SELECT 'error',
		   format('Trigger %I on %s requires claims on the workers.', t.name, t.relation),
		   format('DO %L; -- after carrying the workers'' inboxes to the coordinator',
				  format('BEGIN SET LOCAL citus.enable_unsafe_triggers = on; '
						 'DROP TRIGGER %I ON %s; END', t.name, t.relation))
	FROM @private@._idem_shard_triggers() t;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_citus(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	relation regclass := @private@._idem_citus_table();
	set_up text := format('SELECT %s.idem_use_citus(); -- on the coordinator', @home@);
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	ELSIF @private@._idem_is_citus_table(relation) THEN
		IF (SELECT groupid FROM pg_dist_local_group) <> 0 THEN
			RETURN QUERY SELECT 'warning', 'This server is a Citus worker, so the other checks '
				'say nothing about the inbox.', '-- Connect to the coordinator.';
			RETURN;
		END IF;
		RETURN QUERY SELECT 'ok', 'The inbox is on the coordinator.', NULL;
		RETURN QUERY SELECT * FROM @private@._idem_citus_obstacles();
		RETURN;
	END IF;

	RETURN QUERY SELECT * FROM @private@._idem_health_distributed();
	IF relation IS NOT NULL THEN
		RETURN QUERY SELECT 'error',
			format('Claims are refused, because Citus does not manage table %s.', relation), set_up;
	ELSIF EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RETURN QUERY SELECT 'ok',
			'Each node has its own inbox, which does not follow a shard that is moved.', NULL;
	ELSIF EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN QUERY SELECT 'error',
			'The inbox is not set up for Citus, so claims are refused.', set_up;
	END IF;
END $$;

-- A table that Citus does not manage comes from a dump, and may have gained triggers.
CREATE OR REPLACE FUNCTION @private@._idem_create_citus_table() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	grantee regrole;
BEGIN
	IF @private@._idem_citus_table() IS NOT NULL THEN
		DROP TABLE @citus@.idem_citus;
	END IF;
	-- With the key, a publication of all tables allows the DELETE.
	EXECUTE format('CREATE TABLE %s (unused bool PRIMARY KEY)', '@citus@.idem_citus');
	COMMENT ON TABLE @citus@.idem_citus IS 'always empty; see idem_use_citus()';

	-- Undo default privileges, and let every role's pg_dump read it.
	FOR grantee IN
		SELECT DISTINCT a.grantee FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.oid = @private@._idem_citus_table() AND a.grantee NOT IN (0, c.relowner)
	LOOP
		EXECUTE format('REVOKE ALL ON @citus@.idem_citus FROM %s', grantee);
	END LOOP;
	REVOKE ALL ON @citus@.idem_citus FROM PUBLIC;
	GRANT SELECT ON @citus@.idem_citus TO PUBLIC;

	PERFORM citus_add_local_table_to_metadata(@private@._idem_citus_table());
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_use_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	obstacle record;
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_require_acl('idem_use_citus'), @private@._idem_check_writable('idem_use_citus');
	IF NOT @private@._idem_has_citus() THEN
		RAISE undefined_object USING MESSAGE = 'extension "citus" does not exist in this database',
			HINT = 'Without Citus, the inbox needs no such call.';
	END IF;
	PERFORM @private@._idem_require_coordinator();
	-- Several instances of an application may migrate at once.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext('idem_use_citus()'));

	FOR obstacle IN SELECT * FROM @private@._idem_citus_obstacles() LOOP
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot keep the inbox on the Citus coordinator',
			DETAIL = obstacle.detail, HINT = obstacle.hint;
	END LOOP;

	PERFORM @private@._idem_prepare_for_citus();
	IF NOT @private@._idem_is_citus_table(@private@._idem_citus_table()) THEN
		PERFORM @private@._idem_create_citus_table();
	END IF;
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
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns off auto_register if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';

--
-- The first content under an id stands, and an operator can adopt a mismatch instead.
--







DROP FUNCTION idem_inbox_private._idem_close_processed_mismatch(pg_catalog.int4, pg_catalog.text, pg_catalog.bytea);

--
-- An effect has one entry and is retried while its window lasts, no ready-made action deletes
-- a message, an open stored message is not "completed", and errors are as secret as bodies.
--

CREATE OR REPLACE VIEW idem_inbox AS
	SELECT r.message_id,
		   r.consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL AND r.lease_until OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'stored'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   CASE WHEN r.completed_at IS NULL THEN r.lease_until END AS lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result,
		   (r.completed_at IS NOT NULL AND r.lease_until OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz) IS TRUE AS dead_letter
	FROM idem_all_records r;
COMMENT ON VIEW idem_inbox IS
'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; a condition on message_id avoids reading all of them';









--
-- NULL no longer stands for all messages, and only a runner or a relay gets effects.
--
CREATE OR REPLACE FUNCTION idem_replay(
	consumer text, message_ids anycompatiblearray DEFAULT '[0:0]={""}'::text[], since timestamptz DEFAULT '-infinity'
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';

CREATE OR REPLACE FUNCTION idem_settle_cause(
	consumer text, entry text, cause text, action text, until timestamptz DEFAULT 'infinity'
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_settle_cause(text, text, text, text, timestamptz) IS
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';

CREATE OR REPLACE FUNCTION idem_dismiss_line(consumer text, key text, until timestamptz DEFAULT 'infinity') RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';

CREATE OR REPLACE PROCEDURE idem_forget_many(
	consumer text,
	received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT 'infinity',
	message_ids anycompatiblearray DEFAULT '[0:0]={""}'::text[],
	two_phase bool DEFAULT false, dry_run bool DEFAULT false,
	INOUT records int8 DEFAULT NULL
)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 for a NULL message_ids or received_to, or if neither received_from nor message_ids is given';




--
-- idem_inbox.autostart applies with preloading too, an idle inbox is healthy, and
-- idem_health() names the triggers that stop maintenance.
--
CREATE OR REPLACE FUNCTION idem_autostart_worker(enabled bool DEFAULT true) RETURNS void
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

	IF enabled AND current_setting('idem_inbox.worker')::bool AND NOT idem_inbox_private._idem_is_preloaded() THEN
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
'core: for a superuser, with false keeps the background worker out of this database, and with true lets it in again. Error: 42501 for any other role';

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_worker_is_declined() RETURNS bool LANGUAGE sql AS $$
	SELECT NOT COALESCE(
		(SELECT value
		 FROM pg_db_role_setting s, unnest(s.setconfig) item, substring(item FROM '(?i)^idem_inbox[.]autostart=(.*)') value
		 WHERE s.setrole IN (0, 10) AND s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		   AND idem_inbox_private._idem_is_valid_setting('idem_inbox.autostart', value)
		 ORDER BY s.setrole DESC, s.setdatabase DESC LIMIT 1),
		(SELECT reset_val FROM pg_settings
		 WHERE name = 'idem_inbox.autostart' AND source NOT IN ('global', 'database', 'user', 'database user', 'client')),
		'on')::bool
$$;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_describe_last_run(maintained_at timestamptz, last_error text)
	RETURNS text LANGUAGE sql
AS $$
	SELECT concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', maintained_at) || '.', 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN idem_inbox_private._idem_worker_is_declined() THEN
				'With idem_inbox.autostart off, the worker stays out of this database, so records expire only if a scheduler calls idem_maintain().'
			WHEN NOT current_setting('idem_inbox.worker')::bool THEN
				'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END,
		'The worker''s last error: ' || rtrim(last_error, '.') || '.')
$$;

CREATE FUNCTION idem_inbox_private._idem_explain_triggers(last_error text, OUT explanation text, OUT hint text)
	LANGUAGE sql
AS $$
	SELECT string_agg(format('Trigger %I on table %s %s.', t.tgname, t.tgrelid::regclass, CASE
			   WHEN t.tginitdeferred THEN 'is deferred, which fails in the worker and in a superuser''s idem_maintain()'
			   ELSE 'runs with the search path pg_catalog in the worker and in a superuser''s idem_maintain(), '
					'so it fails if its function uses unqualified names' END), ' ' ORDER BY t.oid),
		   string_agg(format('ALTER TABLE %s DISABLE TRIGGER %I; -- or create it again, without INITIALLY DEFERRED',
							 t.tgrelid::regclass, t.tgname), E'\n' ORDER BY t.oid) FILTER (WHERE t.tginitdeferred)
	FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_proc p ON p.oid = t.tgfoid
	WHERE c.oid = ANY (idem_inbox_private._idem_tables()) AND NOT t.tgisinternal AND t.tgenabled IN ('O', 'A')
	  AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
					  WHERE d.classid = p.tableoid AND d.objid = p.oid AND d.deptype = 'e' AND e.extname = 'idem_inbox')
	  AND (c.relname ~ '^idem_(ring|manifest|history_)' OR
		   c.relname !~ '^idem_(consumer|outbox|stream|wakeup)' AND t.tgtype & 8 <> 0)		-- on DELETE
	  AND (t.tginitdeferred OR
		   NOT EXISTS (SELECT FROM unnest(p.proconfig) setting WHERE setting ^@ 'search_path=') AND
		   (last_error IS NULL OR strpos(last_error, p.oid::regprocedure::text) > 0))
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_explain_triggers(text) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_awaits_traffic(late_from timestamptz, naptime interval, home regnamespace)
	RETURNS bool LANGUAGE plpgsql
AS $$
DECLARE
	answered_by_now CONSTANT timestamptz := clock_timestamp() - 2 * naptime;
	has_had_traffic bool;
BEGIN
	IF idem_inbox_private._idem_is_preloaded() OR NOT current_setting('idem_inbox.worker')::bool OR
	   idem_inbox_private._idem_worker_is_declined() OR
	   (SELECT datistemplate OR NOT datallowconn FROM pg_database WHERE datname = current_database()) OR
	   EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher'
											  AND (backend_start > answered_by_now) IS NOT TRUE)
	THEN
		RETURN false;
	END IF;
	EXECUTE format('SELECT EXISTS (SELECT FROM %s.idem_record WHERE received_at BETWEEN $1 AND $2)', home)
	INTO has_had_traffic USING late_from, answered_by_now;
	RETURN NOT has_had_traffic;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_awaits_traffic(timestamptz, interval, regnamespace) FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_explain_absence(
	last_error text, home regnamespace, OUT explanation text, OUT hint text
) LANGUAGE plpgsql AS $$
DECLARE
	preloaded CONSTANT bool := idem_inbox_private._idem_is_preloaded();
	cause CONSTANT text := idem_inbox_private._idem_last_error_cause();
	has_launcher CONSTANT bool :=
		EXISTS (SELECT FROM pg_stat_activity WHERE datid IS NULL AND application_name = 'idem_inbox launcher');
	take_step text := format('SELECT %s.idem_maintain();', home);
	repair text;
BEGIN
	IF idem_inbox_private._idem_worker_is_declined() THEN
		hint := take_step || ' -- unless the records must stay' ||
			CASE WHEN pg_is_in_recovery() THEN '' ELSE format('; schedule that, or call %s.idem_autostart_worker()', home) END;
		RETURN;
	ELSIF NOT current_setting('idem_inbox.worker')::bool THEN
		hint := E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();\n' || take_step;
		RETURN;
	ELSIF pg_is_in_recovery() THEN
		hint := take_step;
		RETURN;
	END IF;

	IF (SELECT datistemplate FROM pg_database WHERE datname = current_database()) THEN
		explanation := 'The worker does not visit templates.';
		repair := format('ALTER DATABASE %I IS_TEMPLATE false; -- unless it is meant to be one', current_database());
	ELSIF NOT (SELECT datallowconn FROM pg_database WHERE datname = current_database()) THEN
		repair := format('ALTER DATABASE %I ALLOW_CONNECTIONS true;', current_database());
	ELSIF cause = 'no_slot' OR preloaded AND NOT has_launcher THEN
		explanation := 'The launcher and its worker need one slot of max_worker_processes each.';
		repair := format('ALTER SYSTEM SET max_worker_processes = %s; -- then restart the server',
						 current_setting('max_worker_processes')::int4 + 2);
	ELSIF cause = 'read_only' THEN
		-- The worker connects as the bootstrap superuser, whose OID is fixed.
		take_step := format('BEGIN READ WRITE; ALTER ROLE %s IN DATABASE %I SET default_transaction_read_only = off; %s COMMIT; '
							'-- unless the database must stay unchanged', 10::regrole, current_database(), take_step);
	ELSIF last_error IS NOT NULL THEN
		repair := idem_inbox_private._idem_remove_additions(cause, last_error);
		IF repair IS NULL THEN
			take_step := take_step || ' -- once the cause of the error is removed; the server''s log has its details';
		END IF;
	END IF;
	IF NOT preloaded AND NOT has_launcher THEN
		explanation := concat_ws(' ', explanation,
			'The launcher is not running. A writing call starts it, if a slot of max_worker_processes is free.');
		repair := concat_ws(E'\n', repair, format('SELECT %s.idem_autostart_worker(); '
			'-- if no slot is free, add two to max_worker_processes, and restart the server', home));
	END IF;
	hint := concat_ws(E'\n', repair, take_step);
END
$$;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_health_maintenance(
	blocker text, remedy text, is_certain bool, last_error text
) RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql AS $$
DECLARE
	home CONSTANT regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	blocked CONSTANT text := 'Maintenance is blocked, so no record expires. ' || blocker;
	naptime CONSTANT interval := current_setting('idem_inbox.naptime');
	tolerance CONSTANT interval := 10 * naptime;
	inbox record;
	is_late bool;			-- no step has run for too long
	is_overdue bool;		-- steps run, but one has been due for too long
	last_run text;
BEGIN
	BEGIN
		EXECUTE format($q$SELECT * FROM %s.idem_generation WHERE role = 'current'$q$, home) INTO inbox;
	EXCEPTION WHEN lock_not_available THEN
		IF is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked, remedy;
		RETURN;
	END;
	-- The worker's error is no reason to warn while a scheduler does the job.
	is_late := inbox.maintained_at IS NULL OR
		inbox.maintained_at < clock_timestamp() - CASE WHEN last_error IS NULL THEN tolerance ELSE 2 * naptime END;
	is_overdue := (inbox.overdue > tolerance) IS TRUE;
	last_run := concat_ws(' ', idem_inbox_private._idem_describe_last_run(inbox.maintained_at, last_error),
						  CASE WHEN is_certain THEN blocker END);

	RETURN QUERY SELECT * FROM idem_inbox_private._idem_pause_finding(inbox, home);
	IF FOUND THEN
		RETURN;
	-- A step that is blocked after it has locked idem_ring still records that it ran.
	ELSIF blocker IS NOT NULL AND (is_late OR is_certain AND (last_error IS NOT NULL OR is_overdue)) THEN
		RETURN QUERY SELECT 'warning', blocked, remedy;
	ELSIF is_late AND last_error IS NULL AND inbox.maintained_at IS NOT NULL AND
		  idem_inbox_private._idem_awaits_traffic(inbox.maintained_at + tolerance, naptime, home) THEN
		last_run := last_run || ' The inbox has been idle, and a writing call starts the worker.';
	ELSIF is_late THEN
		RETURN QUERY SELECT 'warning', concat_ws(' ', last_run, a.explanation, t.explanation), concat_ws(E'\n', t.hint, a.hint)
					 FROM idem_inbox_private._idem_explain_absence(last_error, home) a,
						  idem_inbox_private._idem_explain_triggers(last_error) t;
	ELSIF is_overdue THEN
		RETURN QUERY SELECT * FROM idem_inbox_private._idem_overdue_finding(inbox, home);
	END IF;

	IF NOT FOUND THEN
		RETURN QUERY SELECT 'ok', concat_ws(' ', last_run, CASE WHEN NOT idem_inbox_private._idem_is_preloaded() THEN
			'The counters and the alert IdemInboxMessageFails need the library in shared_preload_libraries.' END), NULL::text;
		RETURN QUERY SELECT * FROM idem_inbox_private._idem_unused_space_finding(inbox, home);
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_writer_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE sql
AS $$
	WITH writer AS (
		SELECT COALESCE(quote_ident(r.rolname), 'PUBLIC') AS grantee,
			   CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
			   string_agg(DISTINCT a.privilege_type, ', ') AS privileges,
			   string_agg(DISTINCT c.oid::regclass::text, ', ') AS relations
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) OR c.relnamespace = 'idem_inbox_private'::regnamespace,
			 LATERAL (SELECT c.relacl
					  UNION ALL
					  SELECT attacl FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped) acl(items),
			 aclexplode(acl.items) a
			 LEFT JOIN pg_roles r ON r.oid = a.grantee
		WHERE e.extname = 'idem_inbox' AND a.grantee <> c.relowner
		  AND a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER', 'USAGE')
		GROUP BY 1, 2
	)
	SELECT 'warning', format('Role %s may write to %s.', grantee, relations),
		   format('REVOKE %s ON %s %s FROM %s CASCADE;', privileges, kind, relations, grantee)
	FROM writer
$$;

--
-- Maintenance notes when it has shrunk idem_record, in a column that was unused.
--

COMMENT ON TABLE idem_ring IS
'the state of maintenance, one row; every change of history updates it';
COMMENT ON COLUMN idem_ring.counted_at IS
'when maintenance last ran';
COMMENT ON COLUMN idem_ring.skipped IS
'how far the inbox''s clock is behind the system clock';
COMMENT ON COLUMN idem_ring.turned_at IS
'moments at which time had been skipped, and in turned_skipped how much by then';
COMMENT ON COLUMN idem_ring.current_age IS
'time counted since the inbox was last empty; no record counts as older';
COMMENT ON COLUMN idem_ring.previous_age IS
'time counted since history was last vacuumed and settled entries trimmed';
COMMENT ON COLUMN idem_ring.packing_table IS
'the table that is being packed: 1 to 3 for a generation, 4 for idem_kept, 5 for idem_record';
COMMENT ON COLUMN idem_ring.packing_block IS
'the block of that table at which packing continues';
COMMENT ON COLUMN idem_ring.vacuum_after IS
'the first transaction whose deleted rows have yet to be vacuumed';
COMMENT ON COLUMN idem_ring.sealed_at IS
'when maintenance last took a lock to shrink idem_record';
COMMENT ON COLUMN idem_ring.due_in IS
'time from the last run to the next step; negative while that is overdue';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only idem_set_retention() shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.last_segment_id IS
'the highest id that a segment or group has had';
COMMENT ON COLUMN idem_ring.packed_records IS
'how many records history had when this row was written; a subscriber compares it with its own';

CREATE OR REPLACE FUNCTION idem_inbox_private._idem_age_state(age interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(
		ARRAY[home || '.idem_ring', home || '.idem_consumer']::regclass[] ||
		ARRAY(SELECT idem_inbox_private._idem_message_tables()));
	EXECUTE format($q$
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			sealed_at = sealed_at - $1,
			due_in = CASE WHEN packing_table IS NULL THEN due_in ELSE due_in - $1 END,
			turned_at = ARRAY(
				SELECT t - $1
				FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])
		WHERE only_row$q$, home)
	USING age;
END
$$;

COMMENT ON FUNCTION idem_invalidate() IS
'internal: a trigger that invalidates what backends have cached of this table';
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'advanced: creates a consumer or changes its policy; NULL leaves a value unchanged. owner: the role whose members may act for it. renew: whether a duplicate restarts the retention. Errors: 42501 unless the caller belongs to both the old and the new owner, 42704 for an unknown role';
COMMENT ON FUNCTION idem_auto_register(bool) IS
'advanced: whether the inbox lets a claim register an unknown consumer; with an argument, stores that choice. Error: 42501 if a role other than the database''s owner passes one';
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'advanced: for operators, waits for open claims, then removes a consumer; its records are hidden, and expire as usual. unfinished: also forget its unfinished records, and dismiss its stored messages. Errors: 42704 for an unknown consumer, 55000 if it has unfinished records, open stored messages or unsent messages';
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
'core: completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: the first. Errors: P0002 without the claim or the two-phase record, 55000 for the wrong attempt, otherwise as idem_claim()';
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
'advanced: for operators, forgets a consumer''s completed records by time or by id, lists them in idem_resolution, and counts them. two_phase: include two-phase records. dry_run: only count. Error: 22004 for a NULL message_ids or received_to, or if neither received_from nor message_ids is given';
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
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'advanced: the committed, unsent messages of a claim in order, up to the first that is parked, an effect, or left to a relay; for a stream position, those of earlier positions come first';
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'advanced: leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'advanced: extends the leases of these tries, and returns the ids that the caller still holds';
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'advanced: gives leases back without counting a failure, and returns how many';
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'advanced: ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current, or was the schedule''s last';
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'advanced: deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
COMMENT ON FUNCTION idem_unsent_age(text) IS
'advanced: the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
COMMENT ON FUNCTION idem_has_due(text, bool, interval, text[], text[], bool) IS
'advanced: whether a take would find a stored message, or a lease an outgoing one; locked and leased messages do not count';
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'advanced: takes a consumer''s due messages, but no effects, in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'advanced: records why a message could not be published, and parks it if retry is false; false if the id is unknown';
COMMENT ON FUNCTION idem_separate_decisions() IS
'internal: a trigger that moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'advanced: stores a message as parked, so that its copies are duplicates and idem_attention lists it; false if it already has a record. Errors: 22004 without a reason, else as idem_claim()';
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'advanced: dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'advanced: claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. Without it, a stream begins at 0 and has no gaps. max_wait and errors: as idem_claim()';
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
'advanced: for operators, replays or dismisses the messages of one row of idem_causes, records that in idem_resolution, and returns how many; until: only those first stored by then. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_undo_dismissal(text, timestamptz) IS
'advanced: for operators, reopens the letters of one row of idem_dismissals, records that in idem_resolution, and returns how many. Errors: 22004 for a NULL time, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_correct(anycompatible, text, bytea, jsonb) IS
'advanced: for operators, replaces the body or the headers of an open letter, keeps the original, and records that in idem_resolution; false if no letter is open. Errors: 0A000 for a stream position or a two-phase attempt, 22004 if both are NULL';
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'core: for operators, makes a consumer''s open dead letters and unsent messages due now, records that in idem_resolution, and returns how many; since: only those first stored then or later. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'advanced: for operators, acts on one entry of idem_attention or restores a dismissed letter, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt, 55000 if the entry''s state does not allow the action';
COMMENT ON FUNCTION idem_dismiss_line(text, text, timestamptz) IS
'advanced: for operators, dismisses the open letters of a key as one row of idem_dismissals, and returns how many. until: leaves out those stored later. Errors: 22004 for a NULL argument, 42704 for an unknown consumer';
COMMENT ON FUNCTION idem_claim_in_order(anycompatible, text, text, bytea, interval) IS
'advanced: as idem_claim(), but out_of_order instead of claimed while the key has an open letter; then call idem_receive() and idem_set_key(). Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
COMMENT ON FUNCTION idem_set_key(anycompatible, text, text) IS
'advanced: in the transaction of idem_receive() or idem_fail(): puts the letter last in its key''s line, unless it has a place; false if no letter is open. Errors: 22004 or 22023 unless the key has 1 to 1024 bytes';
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
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns off auto_register if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'internal: removed, and raises 0A000; use idem_retry_take()';
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'internal: removed, and raises 0A000; use idem_unsent_ready()';
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'internal: removed, and raises 0A000; use idem_unsent_take()';
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'internal: removed, and raises 0A000; use idem_settle()';
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: removed, and raises 0A000; use the view idem_segments';
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: removed, and raises 0A000; use idem_seen()';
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
'core: for a superuser, with false keeps the background worker out of this database, and with true lets it in again. Error: 42501 for any other role';
COMMENT ON FUNCTION idem_set_retention(interval) IS
'core: stores how long records are kept at least, from 1 hour to 68 years';
COMMENT ON FUNCTION idem_get_retention(text) IS
'advanced: how long a consumer''s records are kept at least';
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
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'advanced: for operators, deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
COMMENT ON FUNCTION idem_health_maintenance() IS
'internal: for idem_health(), whether maintenance runs and makes progress';
COMMENT ON FUNCTION idem_health_retention() IS
'internal: for idem_health(), the retention and its source, and settings that are ignored';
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
'internal: for idem_health(), code that another role controls, triggers that are missing or disabled, or that pg_restore --disable-triggers has reset, and harmful foreign keys';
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

	-- idem_generation calls these with its reader's privileges, and the dump of an older version
	-- has no grant on them.  pg_monitor keeps them if a hardening script revokes them from PUBLIC.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_stall, idem_inbox_private._idem_min_retention,
		idem_inbox_private._idem_retention TO PUBLIC, pg_monitor;

	-- See setup/setup.shared.sql.
	GRANT EXECUTE ON FUNCTION idem_inbox_private._idem_setup_applications, idem_inbox_private._idem_setup_role,
		idem_inbox_private._idem_setup_begin, idem_inbox_private._idem_setup_needs_guard, idem_inbox_private._idem_setup_guard,
		idem_inbox_private._idem_setup_grant, idem_inbox_private._idem_setup_consumers TO PUBLIC;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Give what this update and earlier ones have created to the owner of the inbox's tables.
-- That role need not be the one that updates, nor remain a superuser, and the older
-- functions call the newer ones with its privileges.  This must follow all other DDL.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	member record;
	set_acl pg_catalog.text;
	actual_acl pg_catalog.aclitem[];
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	-- Not extowner, which pg_upgrade changes.  Superusers run the private functions, so a lesser
	-- role gets nothing unless it can replace those already; a script may have given it only tables.
	SELECT e.oid, r.oid::regrole AS owner, r.rolsuper INTO inbox
	FROM pg_extension e
		 JOIN pg_class c ON (c.relnamespace, c.relname) = (e.extnamespace, 'idem_consumer')
		 JOIN pg_roles r ON r.oid = c.relowner
	WHERE e.extname = 'idem_inbox' AND (r.rolsuper OR EXISTS (
		SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
		WHERE p.oid = 'idem_inbox_private._idem_tables()'::regprocedure AND p.proowner = r.oid AND n.nspowner = r.oid));

	FOR member IN
		SELECT o.*, (pg_identify_object(o.catalog, o.oid, 0)).identity, i.initprivs
		FROM (SELECT tableoid::regclass, oid, proowner, 'ROUTINE', 'proacl', 'EXECUTE' FROM pg_proc
			  UNION ALL
			  SELECT tableoid, oid, nspowner, 'SCHEMA', 'nspacl', 'USAGE' FROM pg_namespace
			  UNION ALL
			  -- A relation changes hands under a lock, for which working consumers must not wait.
			  -- But a demoted owner's functions already fail on the relations that it lacks.
			  SELECT tableoid, oid, relowner, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, 'relacl', 'SELECT'
			  FROM pg_class
			  WHERE NOT inbox.rolsuper OR oid IN (
				  SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')
			 ) o(catalog, oid, owner, kind, acl_column, privilege)
			 JOIN pg_depend d ON (d.classid, d.objid, d.refobjid, d.deptype) = (o.catalog, o.oid, inbox.oid, 'e')
			 -- Any other role may have put its own code into an object, which must not gain privileges.
			 JOIN pg_roles r ON r.oid = o.owner AND r.rolsuper
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (o.catalog, o.oid, 0)
		WHERE o.owner <> inbox.owner
		ORDER BY o.kind DESC, o.oid		-- a column's sequence can only follow its table
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', member.kind, member.identity, inbox.owner);
		CONTINUE WHEN member.initprivs IS NULL;

		-- The previous owner may be an application that is a superuser only during updates, and a grant
		-- to an owner leaves no trace.  So if it has such grants on other objects, it keeps the use of
		-- this one, unless that is private or would now act on the data with the new owner's privileges.
		IF EXISTS (SELECT FROM idem_inbox_private._idem_members() m, aclexplode(m.acl) a
				   WHERE a.grantee = member.owner AND a.grantee <> m.owner AND a.privilege_type = member.privilege) AND
		   EXISTS (SELECT FROM idem_inbox_private._idem_members() m LEFT JOIN pg_proc p ON (p.oid, m.privilege) = (m.id, 'EXECUTE')
				   WHERE (m.id, m.privilege) = (member.oid, member.privilege)
					 AND (p.prosecdef IS NOT TRUE OR starts_with(m.name, 'idem_health_')))
		THEN
			EXECUTE format('GRANT %s ON %s %s TO %s', member.privilege, member.kind, member.identity, member.owner::regrole);
		END IF;

		-- pg_dump writes whatever differs from pg_init_privs, which still names the previous owner.
		-- A GRANT by this script records the whole ACL there, so the users' grants are set aside
		-- meanwhile.  An UPDATE of pg_init_privs would miss its entries in pg_shdepend.
		set_acl := format('UPDATE %s SET %I = $1 WHERE oid = $2', member.catalog, member.acl_column);
		EXECUTE format('SELECT %I FROM %s WHERE oid = $1', member.acl_column, member.catalog) INTO actual_acl USING member.oid;
		EXECUTE set_acl USING makeaclitem(inbox.owner, inbox.owner, member.privilege, false) || ARRAY(
			SELECT makeaclitem(grantee, inbox.owner, privilege_type, is_grantable)
			FROM aclexplode(member.initprivs) WHERE grantee NOT IN (grantor, inbox.owner)), member.oid;
		EXECUTE format('GRANT ALL ON %s %s TO %s', member.kind, member.identity, inbox.owner);
		EXECUTE set_acl USING actual_acl, member.oid;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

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

	-- The checks below would run a lesser owner's code in this superuser's transaction.
	IF EXISTS (SELECT FROM idem_inbox_private._idem_members() m JOIN pg_roles r ON r.oid = m.owner WHERE NOT r.rolsuper) THEN
		PERFORM set_config('search_path', script_path, true);
		RETURN;
	END IF;

	FOR finding IN SELECT * FROM idem_inbox_private._idem_writer_findings() LOOP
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
