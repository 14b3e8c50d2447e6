-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.3'" to load this file. \quit

-- make joins the files in update/1.3 into this script; see update/assemble.awk.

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
	WHERE proname = ANY ('{idem_send_text, idem_unsent_ready, idem_unsent_take, idem_unsent_fail, idem_separate_decisions, _idem_change_mark, _idem_adopt_record, idem_fail, idem_retry_next, idem_claim_retry, idem_replay, idem_settle, idem_erase, idem_health_retries, idem_execute_outside_extension, idem_execute_outside_extension}'::name[])
	  AND proname NOT IN (SELECT proname FROM routine WHERE member);

	IF conflicts IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = format('existing functions conflict with idem_inbox 1.3: %s', conflicts),
			DETAIL = 'Calls could reach the wrong function or become ambiguous.',
			HINT = 'Rename or drop them, then repeat the update.';
	END IF;
	PERFORM set_config('search_path', script_path, true);
END
$$;

--
-- Lock all tables and views before changing any.  Claims take their locks in
-- no fixed order, so locking one at a time could deadlock, and the claim might
-- be the victim.  Instead, wait (subject to lock_timeout) only while holding
-- nothing.  If another relation is then busy, release all and wait for that.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
	busy pg_catalog.oid := 0;
	holding pg_catalog.bool;
	member record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	LOOP
		holding := false;
		BEGIN
			FOR member IN
				SELECT c.oid::regclass, c.relkind, c.relowner::regrole
				FROM pg_class c
					 JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid
					 JOIN pg_extension e ON e.oid = d.refobjid
				WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
				  AND c.relkind IN ('r', 'v')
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
								   ELSE 'LOCK TABLE %s'
							   END, member.oid, member.relowner);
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
-- History.  Existing segments stay as they are, without a range of received_at.
--
ALTER TABLE idem_ring ADD last_segment_id int8, ADD packed_records int8;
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
COMMENT ON COLUMN idem_ring.due_in IS
'time from the last run to the next step; negative while that is overdue';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored; applies unless idem_inbox.retention is set';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only an explicit idem_inbox.retention shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.last_segment_id IS
'the highest id that a segment or group has had';
COMMENT ON COLUMN idem_ring.packed_records IS
'how many records history had when this row was written; a subscriber compares it with its own';
ALTER TABLE idem_history_segment ADD first_received int8, ADD last_received int8;

CREATE OR REPLACE VIEW idem_inbox AS
	SELECT r.message_id,
		   r.consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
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
-- Failures of outgoing messages; see schema/shared
--
-- These columns are NULL in a new message, so that they cost it nothing.
ALTER TABLE idem_outbox
	ALTER body DROP NOT NULL,
	ADD COLUMN stream text COLLATE "C",
	ADD COLUMN stream_position int8,
	ADD COLUMN due_at timestamptz,
	ADD COLUMN retry_until timestamptz,
	ADD COLUMN delay interval,
	ADD COLUMN failures int4,
	ADD COLUMN taken bool,
	ADD COLUMN parked bool,
	ADD COLUMN error text;
COMMENT ON COLUMN idem_outbox.due_at IS
'NULL until the message is first taken; infinity if it is parked, or held behind an earlier one';
COMMENT ON COLUMN idem_outbox.taken IS 'its latest try was counted, and no error has been reported for it';

-- NULLS FIRST gives it an order that idem_outbox_age cannot provide.
CREATE INDEX idem_outbox_new ON idem_outbox (consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL;

CREATE INDEX idem_outbox_due ON idem_outbox (consumer_id, due_at) WHERE due_at IS NOT NULL;

CREATE INDEX idem_outbox_stream ON idem_outbox (consumer_id, stream, stream_position, stored_at) WHERE stream IS NOT NULL;

CREATE FUNCTION idem_send_text(
	destination text, body text, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) IS
'as idem_send(), with a body that is stored in UTF-8';
REVOKE ALL ON FUNCTION idem_send_text(text, text, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_ready(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_unsent_ready(anycompatible, text) IS
'as idem_unsent(), up to the first message that is parked or left to a sweeper; for a stream position, the unsent messages of earlier positions come first';
REVOKE ALL ON FUNCTION idem_unsent_ready(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_take(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT stream text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) IS
'takes a consumer''s due messages in the order of each claim or stream, and schedules their next try; commit, publish them, then call idem_sent() or idem_unsent_fail()';
REVOKE ALL ON FUNCTION idem_unsent_take(text, int4, interval, interval, int8) FROM PUBLIC;

CREATE FUNCTION idem_unsent_fail(id uuid, reason text, retry bool DEFAULT true) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_fail(uuid, text, bool) IS
'records why a message could not be published, and parks it if retry is false; false if the id is unknown';
REVOKE ALL ON FUNCTION idem_unsent_fail(uuid, text, bool) FROM PUBLIC;

CREATE FUNCTION idem_separate_decisions() RETURNS trigger
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	taken bool;
BEGIN
	LOOP
		EXECUTE format('SELECT true FROM %s WHERE (resolved_at, consumer, message_id) = ($1, $2, $3)', TG_RELID::regclass)
		INTO taken USING NEW.resolved_at, NEW.consumer, NEW.message_id;
		EXIT WHEN taken IS NULL OR NOT isfinite(NEW.resolved_at);
		NEW.resolved_at := NEW.resolved_at + '1 microsecond';
	END LOOP;
	RETURN NEW;
END
$$;
COMMENT ON FUNCTION idem_separate_decisions() IS
'trigger: moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
REVOKE ALL ON FUNCTION idem_separate_decisions() FROM PUBLIC;
CREATE TRIGGER idem_separate_decisions BEFORE INSERT ON idem_resolution
	FOR EACH ROW EXECUTE FUNCTION idem_separate_decisions();
ALTER TABLE idem_resolution ENABLE ALWAYS TRIGGER idem_separate_decisions;

-- Rows that share a key are inserted again, so that the trigger separates them.
-- The temporary index keeps its lookups from scanning the table.
CREATE INDEX idem_resolution_time ON idem_resolution (resolved_at);
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	decisions pg_catalog.regclass := 'idem_resolution';
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	EXECUTE format($q$
		WITH copy AS (
			DELETE FROM %1$s WHERE ctid = ANY (ARRAY(
				SELECT unnest((array_agg(ctid ORDER BY ctid))[2:]) FROM %1$s
				GROUP BY resolved_at, consumer, message_id HAVING count(*) > 1))
			RETURNING *)
		INSERT INTO %1$s TABLE copy$q$, decisions);
	PERFORM set_config('search_path', script_path, true);
END
$$;
DROP INDEX idem_resolution_time;
ALTER TABLE idem_resolution
	ADD CONSTRAINT idem_resolution_pkey PRIMARY KEY (resolved_at, consumer, message_id);

COMMENT ON TABLE idem_quarantine IS
'deliveries whose fingerprint differs from the record''s, counted; also dead letters of older versions, with an empty fingerprint, until they move to idem_letter. Read idem_attention. A row is deleted two retentions after it was settled';
--
-- Dead letters
--
CREATE TABLE idem_letter (
	settled_at		timestamptz,
	first_at		timestamptz NOT NULL,
	last_at			timestamptz NOT NULL,
	due_at			timestamptz,
	retry_until		timestamptz,
	delay			interval,
	deliveries		int8 NOT NULL,
	failures		int4 NOT NULL,
	consumer_id		int4 NOT NULL,
	superseded		int4 NOT NULL,
	message_id		idem_id COLLATE "C" NOT NULL,
	kind			text NOT NULL,
	reason			text NOT NULL,
	role			text,
	application_name text,
	client_addr		text,
	fingerprint		bytea,
	offered			bytea,
	headers			jsonb,
	payload			jsonb,
	body			bytea,
	CONSTRAINT idem_letter_pkey PRIMARY KEY (consumer_id, message_id, superseded)
) USING heap;
COMMENT ON TABLE idem_letter IS
'dead letters; read idem_dead_letters or idem_attention. A row is deleted two retentions after it was settled';
COMMENT ON COLUMN idem_letter.due_at IS 'NULL if the letter is parked';
COMMENT ON COLUMN idem_letter.superseded IS '0 for the letter; higher for contents that a later delivery has replaced';
COMMENT ON COLUMN idem_letter.kind IS 'message, attempt or position; only a message is retried';
COMMENT ON COLUMN idem_letter.offered IS 'the fingerprint of the content that idem_retry_next() returned last';
SELECT pg_catalog.pg_extension_config_dump('idem_letter', '');

CREATE INDEX idem_letter_due ON idem_letter (consumer_id, due_at) WHERE due_at IS NOT NULL AND settled_at IS NULL;

CREATE INDEX idem_quarantine_letters ON idem_quarantine (consumer_id, last_at)
	WHERE fingerprint OPERATOR(pg_catalog.=) ''::pg_catalog.bytea;

-- For schema/shared, which cannot reach a record with SQL.
CREATE FUNCTION _idem_change_mark(consumer_id int4, message_id text, change text) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_change_mark' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION _idem_adopt_record(consumer_id int4, message_id text, failed_at timestamptz) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_adopt_record' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_fail(
	message_id anycompatible, consumer text, reason text, body bytea,
	headers jsonb DEFAULT NULL, fingerprint bytea DEFAULT NULL, retry bool DEFAULT true
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'after a rollback: stores a message as a dead letter that idem_retry_next() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) FROM PUBLIC;

CREATE FUNCTION idem_retry_next(
	consumer text, how_many int4 DEFAULT 10,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb, OUT failures int4, OUT reason text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10;
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'takes a consumer''s due dead letters and schedules their next try; commit, then process each after idem_claim_retry()';
REVOKE ALL ON FUNCTION idem_retry_next(text, int4) FROM PUBLIC;

CREATE FUNCTION idem_claim_retry(message_id anycompatible, consumer text, max_wait interval DEFAULT NULL)
	RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_retry(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_replay(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], since timestamptz DEFAULT NULL
) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) IS
'for operators: makes a consumer''s open dead letters and unsent messages due now, and returns how many; since: only those first stored then or later. Errors: 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_replay(text, anycompatiblearray, timestamptz) FROM PUBLIC;

CREATE FUNCTION idem_settle(message_id anycompatible, consumer text, entry text, action text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_settle(anycompatible, text, text, text) IS
'for operators: acts on one entry of idem_attention, and records that in idem_resolution; false if the entry is gone. Errors: 22023 for an action that does not suit the entry, 0A000 to replay a stream position or a two-phase attempt';
REVOKE ALL ON FUNCTION idem_settle(anycompatible, text, text, text) FROM PUBLIC;

--
-- The functions and views of schema/shared, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
---- Shared by both editions
--
-- These private functions work on the ordinary tables.  Their callers have
-- checked the consumer's owner.  A body that names the inbox's objects is
-- BEGIN ATOMIC, so that the names are bound at installation: neither a
-- search_path nor a renamed schema can redirect them.  The rules at the top of
-- portable/idem_inbox.sql apply, and each edition fills in the placeholders.

CREATE OR REPLACE FUNCTION @schema@._idem_require(holds bool, code text, problem text, remedy text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF holds IS NOT TRUE THEN
		RAISE USING ERRCODE = code, MESSAGE = problem, HINT = remedy;
	END IF;
END $$;

-- The schedule of dead letters and unsent messages: 10 seconds, doubling up to
-- 10 minutes, for 6 hours.  A row keeps its last delay and its deadline; both
-- are NULL before the schedule starts.
CREATE OR REPLACE FUNCTION @schema@._idem_next_delay(delay interval) RETURNS interval
LANGUAGE sql IMMUTABLE RETURN least(coalesce(2 * delay, '10 seconds'), '10 minutes');

CREATE OR REPLACE FUNCTION @schema@._idem_retry_until(retry_until timestamptz) RETURNS timestamptz
LANGUAGE sql RETURN coalesce(retry_until, clock_timestamp() + '6 hours');

-- An interval in seconds, so that its length does not depend on the time zone.
CREATE OR REPLACE FUNCTION @schema@._idem_exact(span interval) RETURNS interval
LANGUAGE sql IMMUTABLE RETURN make_interval(secs => date_part('epoch', least(span, '1000 years')));

-- A body as the packages have always stored it in a payload.
CREATE OR REPLACE FUNCTION @schema@._idem_as_payload(body bytea) RETURNS jsonb
LANGUAGE sql STABLE RETURN to_jsonb(encode(body, 'escape'));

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

---- Storing and settling dead letters
--
-- The record of an open letter carries a mark, lease_until = infinity.  Lock the
-- record before the letter.  Each edition has its own _idem_change_mark() and
-- _idem_adopt_record().

-- A claim has taken the place of a marked record, so its commit processes the
-- message.  A retry has no fingerprint of its own; this returns the one to store.
CREATE OR REPLACE FUNCTION @schema@._idem_close_letter(c int, id text, delivered bytea, is_retry bool)
RETURNS bytea LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH closed AS (
		UPDATE @schema@.idem_letter SET settled_at = now()
		WHERE consumer_id = c AND message_id = id AND settled_at IS NULL
		RETURNING superseded, CASE WHEN is_retry THEN coalesce(offered, fingerprint) ELSE delivered END AS processed
	), dismissed AS (
		-- A delivery that holds the mismatch may be waiting for the record.
		UPDATE @schema@.idem_quarantine SET dismissed_at = clock_timestamp()
		WHERE consumer_id = c AND message_id = id AND fingerprint = (
			SELECT fingerprint FROM @schema@.idem_quarantine
			WHERE consumer_id = c AND message_id = id AND dismissed_at IS NULL
			  AND fingerprint = (SELECT processed FROM closed WHERE superseded = 0)
			FOR UPDATE SKIP LOCKED)
	)
	SELECT processed FROM closed WHERE superseded = 0;
END;

-- Undoes this transaction's _idem_close_letter(); false if there was none.
CREATE OR REPLACE FUNCTION @schema@._idem_reopen_letter(c int, id text)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH reopened AS (
		UPDATE @schema@.idem_letter SET settled_at = NULL
		WHERE consumer_id = c AND message_id = id AND settled_at = now() RETURNING 1)
	SELECT EXISTS (TABLE reopened);
END;

-- Stores a failure, once the record is marked.  True unless the letter was open.
-- failure: the caller, the reason, and the payload of idem_dead(), if any.
-- is_delivery: the message came from the broker, not from a retry.
CREATE OR REPLACE FUNCTION @schema@._idem_store_letter(
	c int, id text, new_kind text, failure jsonb, new_body bytea, new_headers jsonb,
	delivered bytea, retry bool, is_delivery bool)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_letter(c, id);
	SELECT @schema@._idem_reopen_letter(c, id);

	-- Open content is never overwritten, and no content is kept twice.
	INSERT INTO @schema@.idem_letter
		(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures,
		 reason, role, application_name, client_addr, fingerprint, headers, payload, body)
	SELECT c, id, (SELECT max(superseded) + 1 FROM @schema@.idem_letter WHERE consumer_id = c AND message_id = id),
		   kind, first_at, last_at, deliveries, failures,
		   reason, role, application_name, client_addr, fingerprint, headers, payload, body
	FROM @schema@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	  AND num_nonnulls(body, payload) > 0 AND num_nonnulls(new_body, failure -> 'payload') > 0
	  AND coalesce(fingerprint <> delivered, (body, payload) IS DISTINCT FROM (new_body, failure -> 'payload'));
	DELETE FROM @schema@.idem_letter
	WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL
	  AND (body = new_body OR payload = failure -> 'payload');

	-- What has been settled must not be retried for lack of a newer body.
	UPDATE @schema@.idem_letter
	SET body = NULL, headers = NULL, fingerprint = NULL, offered = NULL, payload = CASE WHEN NOT retry THEN payload END
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NOT NULL;

	WITH known AS (
		SELECT num_nonnulls(body, payload) > 0 AS has_content FROM @schema@.idem_letter
		WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	), stored AS (
		INSERT INTO @schema@.idem_letter AS l
			(consumer_id, message_id, superseded, kind, first_at, last_at, deliveries, failures, reason,
			 role, application_name, client_addr, fingerprint, headers, payload, body, delay, due_at, retry_until)
		SELECT c, id, 0, new_kind, moment, moment, 1, 1, failure ->> 'reason',
			   failure ->> 'role', failure ->> 'application_name', failure ->> 'client_addr',
			   delivered, new_headers, failure -> 'payload', new_body, delay, moment + delay, @schema@._idem_retry_until(NULL::timestamptz)
		FROM clock_timestamp() moment,
			 (SELECT CASE WHEN retry AND new_body IS NOT NULL AND new_kind = 'message'
						  THEN @schema@._idem_next_delay(NULL::interval) END) schedule(delay)
		ON CONFLICT (consumer_id, message_id, superseded) DO UPDATE
		SET (kind, last_at, reason, role, application_name, client_addr, settled_at) =
				(excluded.kind, excluded.last_at, excluded.reason,
				 excluded.role, excluded.application_name, excluded.client_addr, NULL),
			deliveries = l.deliveries + is_delivery::int,
			failures = l.failures + is_delivery::int,
			(fingerprint, headers, payload, body) = (
				SELECT excluded.fingerprint, excluded.headers, excluded.payload, excluded.body
				WHERE num_nonnulls(excluded.body, excluded.payload) > 0
				UNION ALL SELECT l.fingerprint, l.headers, l.payload, l.body
				WHERE num_nonnulls(excluded.body, excluded.payload) = 0),
			(delay, due_at, retry_until) = (
				SELECT l.delay, l.due_at, l.retry_until WHERE retry AND (TABLE known)
				UNION ALL SELECT excluded.delay, excluded.due_at, excluded.retry_until
				WHERE (retry AND (TABLE known)) IS NOT TRUE)
	)
	SELECT NOT EXISTS (TABLE known);
END;

-- Keeps content that differs from its record's.  The claim has usually listed it.
CREATE OR REPLACE FUNCTION @schema@._idem_keep_mismatch(
	c int, id text, failure jsonb, body bytea, headers jsonb, delivered bytea, known bytea)
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	INSERT INTO @schema@.idem_quarantine AS q
		(consumer_id, message_id, fingerprint, known_fingerprint, deliveries, first_at, last_at, delivered_to)
	SELECT c, id, delivered, known, 1, moment, moment, failure || (
		SELECT coalesce(jsonb_object_agg(name, content), '{}')
		FROM (VALUES ('payload', @schema@._idem_as_payload(body)), ('headers', headers)) v(name, content)
		WHERE content IS NOT NULL)
	FROM clock_timestamp() moment
	ON CONFLICT (consumer_id, message_id, fingerprint) DO UPDATE
	SET delivered_to = q.delivered_to || excluded.delivered_to, dismissed_at = NULL;
END;

-- Closes the letters of these messages without processing them; false if none is open.
CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_letters(c int, ids text[])
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT count(@schema@._idem_change_mark(c, id, 'clear')) FROM unnest(ids) id;
	WITH dismissed AS (
		UPDATE @schema@.idem_letter SET settled_at = clock_timestamp()
		WHERE consumer_id = c AND message_id = ANY (ids) AND settled_at IS NULL RETURNING 1)
	SELECT EXISTS (TABLE dismissed);
END;

CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_all_letters(c int)
RETURNS bool LANGUAGE sql @plans@
RETURN @schema@._idem_dismiss_letters(c, ARRAY(
	SELECT DISTINCT message_id::text FROM @schema@.idem_letter WHERE consumer_id = c AND settled_at IS NULL));

---- Retrying dead letters

-- Takes due letters, as many as have 16 MB together but at least one.  Taking
-- counts the try and schedules the next, so a crash needs no repair.
CREATE OR REPLACE FUNCTION @schema@._idem_retry_next(c int, how_many int)
RETURNS TABLE (message_id text, body bytea, headers jsonb, payload jsonb, failures int, reason text)
LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_require(how_many IS NOT NULL, '22004', 'how_many must not be null', 'Omit it for the default.'),
		   @schema@._idem_require(how_many > 0, '22023', 'how_many must be positive', 'Omit it for the default.'),
		   @schema@._idem_adopt_some_letters(c, 100);
	WITH due AS (
		SELECT l.message_id::text, l.due_at, coalesce(octet_length(l.body), pg_column_size(l.payload)) AS bytes
		FROM @schema@.idem_letter l
		WHERE l.consumer_id = c AND l.due_at <= (SELECT clock_timestamp()) AND l.settled_at IS NULL
		ORDER BY l.due_at LIMIT how_many FOR UPDATE SKIP LOCKED
	), chosen AS (
		SELECT array_agg(d.message_id ORDER BY n) AS ids
		FROM (SELECT *, row_number() OVER w AS n, sum(bytes) OVER w AS total FROM due
			  WINDOW w AS (ORDER BY due_at ROWS UNBOUNDED PRECEDING)) d
		WHERE n = 1 OR total <= 16777216
	), taken AS (
		UPDATE @schema@.idem_letter l
		SET failures = l.failures + 1, offered = l.fingerprint, last_at = clock_timestamp(),
			delay = @schema@._idem_next_delay(l.delay), retry_until = @schema@._idem_retry_until(l.retry_until),
			due_at = CASE WHEN clock_timestamp() < @schema@._idem_retry_until(l.retry_until)
						  THEN clock_timestamp() + @schema@._idem_next_delay(l.delay) END
		WHERE l.consumer_id = c AND l.message_id = ANY ((TABLE chosen)::text[]) AND l.superseded = 0
		RETURNING l.message_id::text, l.body, l.headers, l.payload, l.failures - 1, l.reason)
	SELECT * FROM taken t ORDER BY array_position((TABLE chosen), t.message_id);
END;

-- Restarts the schedule of the letters that can be retried; returns how many.
CREATE OR REPLACE FUNCTION @schema@._idem_replay_letters(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH replayed AS (
		UPDATE @schema@.idem_letter SET due_at = clock_timestamp(), delay = NULL, retry_until = NULL
		WHERE consumer_id = c AND superseded = 0 AND message_id = ANY (ARRAY(
			-- Key order keeps overlapping calls from deadlocking.
			SELECT message_id::text FROM @schema@.idem_letter
			WHERE consumer_id = c AND message_id = ANY (ids) AND superseded = 0 AND settled_at IS NULL
			  AND kind = 'message' AND num_nonnulls(body, payload) > 0 AND (first_at < since) IS NOT TRUE
			ORDER BY message_id FOR UPDATE))
		RETURNING 1)
	SELECT count(*) FROM replayed;
END;

---- Taking unsent messages
--
-- The messages of a stream, or else of a claim, form a queue, and leave it in
-- order.  due_at is NULL until a message is first taken.  It is infinity for one
-- that is parked, and for one that is held behind a message that is not due, so
-- that neither is read again and again.  Deleting a message wakes those behind it.

-- The first messages of a queue.  Each condition fits the order of only one index.
CREATE OR REPLACE FUNCTION @schema@._idem_queue(c int, of_stream text, of_claim text, how_many bigint)
RETURNS TABLE (id uuid, due_at timestamptz, parked bool, stream_position bigint, stored_at timestamptz, bytes bigint)
LANGUAGE sql STABLE ROWS 1 @plans@
BEGIN ATOMIC
	SELECT q.id, q.due_at, q.parked, q.stream_position, q.stored_at,
		   coalesce(octet_length(q.body), 0)::bigint + coalesce(pg_column_size(q.headers), 0)
	FROM ((SELECT * FROM @schema@.idem_outbox o WHERE o.consumer_id = c AND o.stream = of_stream
		   ORDER BY o.stream_position, o.stored_at LIMIT how_many)
		  UNION ALL
		  (SELECT * FROM @schema@.idem_outbox o
		   WHERE of_stream IS NULL AND o.message_id BETWEEN of_claim AND of_claim AND o.consumer_id = c
		   ORDER BY o.message_id, o.stored_at LIMIT how_many)) q;
END;

-- Whether a message holds back those behind it.
CREATE OR REPLACE FUNCTION @schema@._idem_blocks(due_at timestamptz, parked bool) RETURNS bool
LANGUAGE sql RETURN parked IS TRUE OR (isfinite(due_at) AND due_at > clock_timestamp()) IS TRUE;

CREATE OR REPLACE FUNCTION @schema@._idem_messages(ids uuid[])
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz,
			   failures int, stream text)
LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT o.id, o.destination, o.body, o.headers, o.message_id::text, o.stored_at, o.failures, o.stream
	FROM unnest(ids) wanted, LATERAL (SELECT * FROM @schema@.idem_outbox o WHERE o.id = wanted OFFSET 0) o;
END;

-- Examines how_many due messages, new ones first, and takes as many from the
-- fronts of their queues.  It waits for no lock.  Returns the ids in order; an
-- empty array if it has only held messages back; NULL if there was nothing to do.
CREATE OR REPLACE FUNCTION @schema@._idem_take_round(
	c int, how_many int, stored_before timestamptz, lease interval, max_bytes bigint)
RETURNS uuid[] LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH fresh AS (
		SELECT id, stream, message_id FROM @schema@.idem_outbox
		WHERE consumer_id = c AND due_at IS NULL AND stored_at <= stored_before
		ORDER BY stored_at NULLS FIRST LIMIT how_many FOR UPDATE SKIP LOCKED
	), again AS (
		SELECT id, stream, message_id FROM @schema@.idem_outbox
		WHERE consumer_id = c AND due_at <= (SELECT clock_timestamp())
		ORDER BY due_at LIMIT how_many FOR UPDATE SKIP LOCKED
	), queue AS (
		SELECT stream, CASE WHEN stream IS NULL THEN message_id::text END AS claim, min(rank) AS rank, array_agg(id) AS due
		FROM (SELECT *, row_number() OVER () AS rank FROM (TABLE fresh UNION ALL TABLE again LIMIT how_many) d) d
		GROUP BY 1, 2
	), front AS MATERIALIZED (
		-- blocks is NULL for a message that another transaction holds.
		SELECT q.rank, q.due, m.ordinality AS n, m.id, m.bytes, @schema@._idem_blocks(l.due_at, l.parked) OR l.unknown AS blocks
		FROM queue q
			 CROSS JOIN @schema@._idem_queue(c, q.stream, q.claim, cardinality(q.due)::bigint) WITH ORDINALITY m
			 LEFT JOIN LATERAL (SELECT o.due_at, o.parked, false AS unknown FROM @schema@.idem_outbox o
								WHERE o.id = m.id FOR UPDATE SKIP LOCKED) l ON true
	), free AS (
		SELECT id, n, row_number() OVER w AS place, sum(bytes) OVER w AS total
		FROM (SELECT *, bool_and(blocks IS FALSE) OVER (PARTITION BY rank ORDER BY n) AS is_free FROM front) f
		WHERE is_free WINDOW w AS (ORDER BY rank, n)
	), chosen AS (
		SELECT array_agg(id ORDER BY place) AS ids, array_agg(id) FILTER (WHERE n = 1) AS firsts
		FROM free WHERE place = 1 OR total <= max_bytes
	), taken AS (
		-- Only the first of a queue is sure to be tried, so only its schedule advances.
		UPDATE @schema@.idem_outbox o
		SET failures = coalesce(o.failures, 0) + 1, taken = true, (delay, retry_until, parked, due_at) = (
			SELECT CASE WHEN is_first THEN next_delay ELSE o.delay END,
				   CASE WHEN is_first THEN @schema@._idem_retry_until(o.retry_until) ELSE o.retry_until END,
				   nullif(is_last_try, false),
				   CASE WHEN is_last_try THEN 'infinity' ELSE clock_timestamp() + greatest(lease, next_delay) END
			FROM (SELECT o.id = ANY (firsts), o.id = ANY (firsts) AND o.retry_until <= clock_timestamp(),
						 @schema@._idem_next_delay(o.delay) FROM chosen) s(is_first, is_last_try, next_delay))
		WHERE o.id = ANY ((SELECT ids FROM chosen)::uuid[])
	), held AS (
		UPDATE @schema@.idem_outbox o SET due_at = 'infinity'
		WHERE o.id = ANY (ARRAY(
			SELECT unnest(due) FROM (SELECT DISTINCT ON (rank) due FROM front WHERE blocks) b
			EXCEPT SELECT id FROM free EXCEPT SELECT id FROM front WHERE blocks))
		RETURNING 1)
	SELECT coalesce(ids, CASE WHEN EXISTS (TABLE held) THEN '{}'::uuid[] END) FROM chosen;
END;

-- idem_unsent_take().  Holding back a very long queue is spread over several
-- calls, so that a statement_timeout cannot undo it for ever.
CREATE OR REPLACE FUNCTION @schema@._idem_take(
	c int, how_many int, older_than interval, lease interval, max_bytes bigint)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz,
			   failures int, stream text)
LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_require(num_nulls(how_many, older_than, lease, max_bytes) = 0, '22004',
				'how_many, older_than, lease and max_bytes must not be null', 'Omit them for the defaults.'),
		   @schema@._idem_require(least(how_many, max_bytes) > 0 AND least(older_than, lease) >= '0', '22023',
				'how_many and max_bytes must be positive, and older_than and lease must not be negative',
				'Omit them for the defaults.');
	WITH RECURSIVE round(ids, started) AS (
		SELECT '{}'::uuid[], clock_timestamp()
		UNION ALL
		SELECT @schema@._idem_take_round(c, how_many, started - @schema@._idem_exact(older_than),
										 @schema@._idem_exact(lease), max_bytes), started
		FROM round WHERE ids = '{}' AND clock_timestamp() < started + '5 seconds')
	SELECT m.id, m.destination, m.body, m.headers, m.message_id, m.stored_at, m.failures - 1, m.stream
	FROM @schema@._idem_messages((SELECT max(ids) FROM round)) m;
END;

-- idem_unsent_ready().  A redelivery retries the claim's own messages, but after a
-- minute it leaves them to a sweeper that has taken them.  Otherwise one that cannot
-- be published would keep its cause from being acknowledged, and block that queue.
CREATE OR REPLACE FUNCTION @schema@._idem_ready(c int, claim text)
RETURNS TABLE (id uuid, destination text, body bytea, headers jsonb, message_id text, stored_at timestamptz)
LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH earlier AS MATERIALIZED (
		SELECT q.id, q.ordinality AS n,
			   @schema@._idem_blocks(q.due_at, q.parked) OR q.ordinality > 100 OR
			   sum(q.bytes) OVER (ORDER BY q.ordinality) - q.bytes > 16777216 AS stops
		FROM regexp_match(claim COLLATE "C", '^(.+)@([0-9]{1,19})$') part,
			 @schema@._idem_queue(c, part[1], NULL::text, 101::bigint) WITH ORDINALITY q
		WHERE q.stream_position < part[2]::numeric
	), listed AS (
		SELECT id, bool_or(stops) OVER w AS stopped, row_number() OVER w AS place
		FROM (SELECT 1 AS part, * FROM earlier
			  UNION ALL
			  SELECT 2, q.id, q.ordinality, q.parked IS TRUE OR
					 @schema@._idem_blocks(q.due_at, q.parked) AND q.stored_at <= clock_timestamp() - interval '1 minute'
			  FROM @schema@._idem_queue(c, NULL::text, claim, NULL::bigint) WITH ORDINALITY q) u
		WINDOW w AS (ORDER BY part, n))
	SELECT m.id, m.destination, m.body, m.headers, m.message_id, m.stored_at
	FROM @schema@._idem_messages(ARRAY(SELECT l.id FROM listed l WHERE NOT stopped ORDER BY place)) m;
END;

-- Makes held messages due, unless the first of their queue still holds them back.
CREATE OR REPLACE FUNCTION @schema@._idem_wake(c int, of_stream text, of_claim text)
RETURNS void LANGUAGE sql @plans@
BEGIN ATOMIC
	UPDATE @schema@.idem_outbox SET due_at = clock_timestamp()
	WHERE due_at + '0' = 'infinity' AND parked IS NULL AND id = ANY (ARRAY(
		SELECT q.id FROM @schema@._idem_queue(c, of_stream, of_claim, 100::bigint) q
		WHERE (SELECT NOT @schema@._idem_blocks(f.due_at, f.parked)
			   FROM @schema@._idem_queue(c, of_stream, of_claim, 1::bigint) f)));
END;

-- idem_unsent_fail().  A try is counted when the message is taken, or else here.
CREATE OR REPLACE FUNCTION @schema@._idem_unsent_fail(c int, failed uuid, reason text, retry bool)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_require(num_nulls(failed, reason, retry) = 0, '22004', 'id, reason and retry must not be null',
								  'Pass the message''s id and the publisher''s error.');
	WITH noted AS (
		UPDATE @schema@.idem_outbox o
		SET error = reason, failures = coalesce(o.failures, 0) + (o.taken IS NULL)::int, taken = NULL,
			retry_until = @schema@._idem_retry_until(o.retry_until), (parked, due_at) = (
				SELECT CASE WHEN parks THEN true ELSE o.parked END, CASE WHEN parks THEN 'infinity' ELSE o.due_at END
				FROM (SELECT NOT retry OR o.taken IS NULL AND o.retry_until <= clock_timestamp()) p(parks))
		WHERE o.id = failed AND o.consumer_id + 0 = c RETURNING 1)
	SELECT EXISTS (TABLE noted);
END;

-- Restarts the schedule of unsent messages; returns how many.
CREATE OR REPLACE FUNCTION @schema@._idem_replay_unsent(ids uuid[])
RETURNS bigint LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH replayed AS (
		UPDATE @schema@.idem_outbox SET due_at = clock_timestamp(), parked = NULL, delay = NULL, retry_until = NULL
		-- In the order of idem_sent(), to avoid a deadlock.
		WHERE id = ANY (ARRAY(SELECT id FROM @schema@.idem_outbox WHERE id = ANY (ids) ORDER BY id FOR UPDATE))
		RETURNING 1)
	SELECT count(*) FROM replayed;
END;

-- Deletes what idem_attention lists under a claim; false if nothing.
CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_listed_unsent(c int, claim text)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH deleted AS (
		DELETE FROM @schema@.idem_outbox
		WHERE message_id = claim AND consumer_id + 0 = c AND (parked OR clock_timestamp() - stored_at >= @attention_after@)
		RETURNING stream
	), woken AS MATERIALIZED (SELECT @schema@._idem_wake(c, stream, claim) FROM (SELECT DISTINCT stream FROM deleted) d)
	SELECT count(*) > 0 FROM woken;
END;

---- Operators' decisions

-- idem_replay().  ids: NULL for all.
CREATE OR REPLACE FUNCTION @schema@._idem_replay(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_some_letters(c, NULL::int);
	SELECT @schema@._idem_replay_letters(c, coalesce(ids, ARRAY(
			   SELECT message_id::text FROM @schema@.idem_letter WHERE consumer_id = c AND settled_at IS NULL)), since) +
		   @schema@._idem_replay_unsent(ARRAY(
			   SELECT id FROM @schema@.idem_outbox
			   WHERE consumer_id = c AND (ids IS NULL OR message_id IN (SELECT unnest(ids))) AND (stored_at < since) IS NOT TRUE));
END;

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @schema@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE WHEN entry = 'letter' THEN '{replay,forget,dismiss}'
						   WHEN entry = 'unsent' THEN '{replay,dismiss}'
						   WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,forget}'
						   WHEN attempt IS NOT NULL THEN '{complete,abandon}' END;
BEGIN
	IF entry IS NULL OR action IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry and action must not be null';
	ELSIF actions IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Pass the column entry of idem_attention.';
	ELSIF action <> ALL (actions) THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s" for entry "%s"', action, entry),
			HINT = format('Use one of %s.', array_to_string(actions, ', '));
	END IF;
	RETURN attempt;
END $$;

-- Replays, forgets or dismisses an open letter; false if there is none.  A replay
-- also lets the broker's next copy be claimed, for consumers without a retry loop.
CREATE OR REPLACE FUNCTION @schema@._idem_settle_letter(c int, id text, action text)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_letter(c, id);
	SELECT CASE WHEN kind = 'position'
				THEN @schema@._idem_require(action = 'dismiss', '0A000', format('cannot %s a single stream position', action),
						'Publish the message again or use idem_rewind(), then resolve it with ''dismiss''.')
				ELSE @schema@._idem_require(action <> 'replay' OR kind = 'message', '0A000', 'cannot replay a two-phase attempt',
						'If its side effect certainly did not happen, use ''forget'' and publish the message again.') END
	FROM @schema@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	SELECT CASE action
		WHEN 'replay' THEN CASE WHEN @schema@._idem_change_mark(c, id, 'forget')
								THEN @schema@._idem_replay_letters(c, ARRAY[id], NULL::timestamptz) >= 0 ELSE false END
		WHEN 'forget' THEN CASE WHEN @schema@._idem_change_mark(c, id, 'forget') IS NOT NULL
								THEN @schema@._idem_dismiss_letters(c, ARRAY[id]) END
		ELSE @schema@._idem_dismiss_letters(c, ARRAY[id]) END;
END;

CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH dismissed AS (
		UPDATE @schema@.idem_quarantine SET dismissed_at = clock_timestamp()
		WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL RETURNING 1)
	SELECT EXISTS (TABLE dismissed);
END;

-- idem_settle() for any entry but an attempt's.  The caller forgets a mismatch's record.
CREATE OR REPLACE FUNCTION @schema@._idem_settle(c int, id text, entry text, action text)
RETURNS bool LANGUAGE sql @plans@
RETURN CASE
	WHEN entry = 'letter' THEN @schema@._idem_settle_letter(c, id, action)
	WHEN entry <> 'unsent' THEN @schema@._idem_dismiss_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'))
	WHEN action = 'dismiss' THEN @schema@._idem_dismiss_listed_unsent(c, id)
	ELSE @schema@._idem_replay_unsent(ARRAY(SELECT q.id FROM @schema@._idem_queue(c, NULL::text, id, NULL::bigint) q)) > 0 END;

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
$script$;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	script := replace(script, '@plans@', 'SET enable_seqscan = off SET enable_sort = off SET enable_bitmapscan = off SET jit = off');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@', $$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail FROM @schema@.idem_' ||
						  suffix || ' WHERE completed_at IS NULL', ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend WHERE objid = to_regclass(home || '.idem_attention') AND deptype = 'e') THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);

	-- Default privileges do not apply to private functions.
	FOR private IN
		SELECT p.oid::regprocedure AS signature,
			   concat_ws(', ', 'PUBLIC', (SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(p.proacl) a
										  WHERE a.grantee NOT IN (0, p.proowner))) AS grantees
		FROM pg_proc p JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'e')
		WHERE d.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idem_inbox') AND starts_with(p.proname, '_idem_')
	LOOP
		EXECUTE format('REVOKE ALL ON FUNCTION %1$s FROM %2$s; COMMENT ON FUNCTION %1$s IS %3$L',
					   private.signature, private.grantees, 'internal to idem_inbox');
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;

--
-- Erasing data
--
CREATE PROCEDURE idem_erase(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], everything bool DEFAULT false
) AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'for operators: deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_erase(text, anycompatiblearray, bool) FROM PUBLIC;

CREATE OR REPLACE FUNCTION idem_age(age interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	command text;
BEGIN
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;

	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	age := make_interval(secs => extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400);

	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			due_in = CASE WHEN packing_table IS NULL THEN due_in ELSE due_in - $1 END,
			turned_at = ARRAY(SELECT t - $1 FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])$q$, home)
	USING age;

	FOR command IN
		SELECT format('UPDATE %s SET %s', c.oid::regclass,
					  string_agg(format('%1$I = %1$I - $1', a.attname), ', '))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig)
			 JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
		  AND a.atttypid = 'timestamptz'::regtype AND a.attgenerated = ''
		GROUP BY c.oid
	LOOP
		EXECUTE command USING age;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_age(interval) IS
'for tests: makes everything stored that much older, leases included; idem_maintain() then expires what is due';

CREATE OR REPLACE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   pg_catalog.max(r.retention) AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   pg_catalog.max(r.paused) AS paused,
			   pg_catalog.max(r.packed_records) AS packed_records
		FROM idem_ring r
	), retention AS (
		-- The rule of maintenance/retention.c.
		SELECT c.retention, c.source
		FROM ring, pg_catalog.pg_settings s, LATERAL (VALUES
			(pg_catalog.make_interval(secs => s.setting::pg_catalog.int4), s.source, false),
			(ring.configured_retention, 'idem_set_retention', true),
			(GREATEST(ring.retention, (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
									   WHERE f.relation OPERATOR(pg_catalog.=) 'idem_ring')), 'stored', true)
		) c(retention, source, is_stored)
		WHERE s.name OPERATOR(pg_catalog.=) 'idem_inbox.retention'
		  AND (NOT c.is_stored OR s.source OPERATOR(pg_catalog.=) 'default')
		  AND c.retention IS NOT NULL
		ORDER BY c.source OPERATOR(pg_catalog.<>) 'idem_set_retention', c.retention DESC, c.is_stored
		LIMIT 1
	), subscription AS (
		SELECT s.subname
		FROM pg_catalog.pg_extension e
			 JOIN pg_catalog.pg_subscription_rel r ON r.srrelid OPERATOR(pg_catalog.=) ANY (e.extconfig)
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
			   pg_catalog.age(x.id) AS age, x.rank, a.xact_start AS since
		FROM pg_catalog.pg_stat_activity a,
			 LATERAL (VALUES (a.backend_xid, 1), (a.backend_xmin, 3)) x(id, rank)
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (x.rank OPERATOR(pg_catalog.=) 1 OR a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_vacuum v WHERE v.pid OPERATOR(pg_catalog.=) a.pid)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.age(p.transaction), 1, p.prepared
		FROM pg_catalog.pg_prepared_xacts p
		UNION ALL
		SELECT pg_catalog.format('replication slot %s', s.slot_name COLLATE pg_catalog."default"), pg_catalog.age(s.xmin), 2, NULL
		FROM pg_catalog.pg_replication_slots s
		UNION ALL
		SELECT pg_catalog.format('standby of WAL sender %s', r.pid), pg_catalog.age(a.backend_xmin), 2, NULL
		FROM pg_catalog.pg_stat_replication r JOIN pg_catalog.pg_stat_activity a ON a.pid OPERATOR(pg_catalog.=) r.pid
		WHERE a.datid IS NULL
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
			   WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN
				   pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN n.older_than IS NOT NULL THEN
				   COALESCE((SELECT h.name FROM holder h
							 WHERE h.age OPERATOR(pg_catalog.>=) pg_catalog.age(n.older_than::pg_catalog.xid)
							 ORDER BY h.rank, h.age DESC, h.since LIMIT 1),
							pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN n.step IS NOT NULL THEN
				   COALESCE((SELECT pg_catalog.format('lock held by pid %s', pg_catalog.min(l.pid))
							 FROM pg_catalog.pg_locks l
							 WHERE l.granted
							   AND l.mode OPERATOR(pg_catalog.~) '^(Share|ShareRowExclusive|Exclusive|AccessExclusive)Lock$'
							   AND l.locktype OPERATOR(pg_catalog.=) 'relation'
							   AND l.relation OPERATOR(pg_catalog.=) ANY (
								   SELECT pg_catalog.unnest(e.extconfig) FROM pg_catalog.pg_extension e
								   WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox')
							   AND l.database OPERATOR(pg_catalog.=) (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
							   AND l.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
							 HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0),
							'the next maintenance run')
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   (SELECT pg_catalog.justify_hours(r.retention) FROM retention r) AS retention,
		   (SELECT r.source FROM retention r) AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue,
		   CASE WHEN EXISTS (SELECT FROM subscription) THEN ring.packed_records END AS publisher_records
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current';
COMMENT ON VIEW idem_generation IS
'where records are stored, with estimated rows and bytes. role: current (recent and unfinished records; this row also shows the next maintenance step and what it waits for), previous (packed history; age is that of its oldest record) or draining (a table of an older version that maintenance is emptying)';
COMMENT ON COLUMN idem_generation.overdue IS
'how long the next step has been waiting, or a backlog has lasted';
COMMENT ON COLUMN idem_generation."table" IS
'the same as relation, under its name in the first release';
COMMENT ON COLUMN idem_generation.retention IS
'the retention that maintenance applies with this session''s settings';
COMMENT ON COLUMN idem_generation.retention_source IS
'the source of idem_inbox.retention as in pg_settings, or else idem_set_retention, or stored if an earlier, longer setting is stored with the data';
COMMENT ON COLUMN idem_generation.paused IS
'why maintenance stands still until an operator acts; normally NULL';
COMMENT ON COLUMN idem_generation.subscription IS
'the subscription that writes the extension''s tables, if any';
COMMENT ON COLUMN idem_generation.publisher_records IS
'on a subscriber, how many packed records the publisher has';
CREATE OR REPLACE FUNCTION idem_health_maintenance()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	ring record;
	tolerance interval;
	preloaded bool;
	worker_on bool;
BEGIN
	EXECUTE format($q$
		SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
			   max(subscription) AS subscription, max(waits_for) AS waits_for,
			   max(overdue) AS overdue, max(next_step) AS next_step
		FROM %s.idem_generation$q$, home) INTO ring;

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

	-- Reading the view has loaded the library, which defines these settings.
	tolerance := 10 * current_setting('idem_inbox.naptime')::interval;
	worker_on := current_setting('idem_inbox.worker');
	preloaded := current_setting('idem_inbox.max_consumers', true) IS NOT NULL;

	status := 'ok';
	detail := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded THEN 'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END);
	IF ring.maintained_at IS NULL OR ring.maintained_at < clock_timestamp() - tolerance THEN
		status := 'warning';
		hint := concat_ws(E'\n',
			CASE WHEN preloaded AND NOT worker_on
				 THEN E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();' END,
			format('SELECT %s.idem_maintain();', home));
	ELSIF ring.overdue > tolerance AND ring.waits_for ~ '^(prepared |transaction|lock |replication |standby )' THEN
		status := 'warning';
		detail := format('The next step is %s overdue and waits for: %s.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT pg_terminate_backend(' ||
				substring(ring.waits_for FROM '^(?:transaction of|lock held by) pid ([0-9]+)') ||
				', 60000); -- rolls back that session''s transaction',
			(SELECT format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', gid,
						   CASE WHEN database <> current_database() THEN 'in its own database; ' END)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('prepared transaction %L,', gid))
			 LIMIT 1),
			(SELECT format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good', slot_name)
			 FROM pg_replication_slots
			 WHERE ring.waits_for = 'replication slot ' || slot_name AND NOT active),
			'SELECT pid, application_name, client_addr FROM pg_stat_replication; -- then end the oldest query on the standby');
	ELSIF ring.overdue > tolerance AND ring.next_step = 'pack' THEN
		status := 'warning';
		detail := format('Maintenance runs, but has had a backlog for %s, so records can outlive their retention.',
						 justify_hours(date_trunc('second', ring.overdue)));
		hint := format('DO %L; -- have a scheduled job do the same, or raise maintenance_work_mem',
					   format($q$BEGIN WHILE %s.idem_maintain() NOT IN ('nothing', 'waiting') LOOP COMMIT; END LOOP; END$q$, home));
	END IF;
	RETURN NEXT;
END
$$;
COMMENT ON FUNCTION idem_health_maintenance() IS
'for idem_health(): whether maintenance runs and makes progress';
CREATE OR REPLACE FUNCTION idem_health_ring()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	incomplete bool;
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT 'error', 'The inbox is only partly restored: ' || problem || '. ' || hint, $1
		FROM %s.idem_load_problem() WHERE problem IS NOT NULL$q$, home)
	USING format('SELECT %s.idem_accept_load(); -- only if the restore cannot be repeated: messages may be processed twice', home);

	-- Grants made for version 1.1 lack this function.
	IF NOT FOUND AND has_function_privilege(home || '.idem_load_warning()', 'EXECUTE') THEN
		RETURN QUERY EXECUTE format($q$
			SELECT 'warning', 'A restore may have failed: ' || warning || '.', $1
			FROM %s.idem_load_warning() warning WHERE warning IS NOT NULL$q$, home)
		USING format('SELECT %s.idem_accept_load(); -- only if the restore cannot be repeated', home);
	END IF;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I copies part of the inbox, but not %s.', min(s.subname),
					  string_agg(c.relname, ', ' ORDER BY c.relname) FILTER (WHERE r.srrelid IS NULL)),
			   format('ALTER SUBSCRIPTION %I REFRESH PUBLICATION; -- after adding them on the publisher',
					  min(s.subname))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 LEFT JOIN (pg_subscription_rel r
						JOIN pg_subscription s ON s.oid = r.srsubid
						JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database())
			   ON r.srrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		HAVING count(r.srrelid) NOT IN (0, count(*));
	incomplete := FOUND;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I has not finished copying %s. Do not cut over yet.', s.subname,
					  string_agg(c.relname, ', ' ORDER BY c.relname)),
			   'SELECT * FROM pg_stat_subscription_stats; -- if the copy fails, see the log; '
			   'on the publisher, the role needs idem_grant(role, ''replication'')'
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig)
			 JOIN pg_subscription_rel r ON r.srrelid = c.oid AND r.srsubstate NOT IN ('s', 'r')
			 JOIN pg_subscription s ON s.oid = r.srsubid
			 JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database()
		WHERE e.extname = 'idem_inbox'
		GROUP BY s.subname;
	IF FOUND OR incomplete OR NOT EXISTS (SELECT FROM pg_subscription_rel) THEN
		RETURN;
	END IF;

	-- Each step of the publisher replaces the state, but not what was packed here.
	RETURN QUERY EXECUTE format($q$
		SELECT 'error',
			   format('This subscriber has %%s packed records, but its publisher has %%s. Maintenance may have run here before the subscription began.',
					  here, there),
			   '-- Do not cut over. Seed the subscriber again, with idem_inbox.worker off until it has subscribed.'
		FROM (SELECT COALESCE(max(rows_estimate) FILTER (WHERE role = 'previous'), 0), max(publisher_records)
			  FROM %s.idem_generation) packed(here, there)
		WHERE here <> there$q$, home);
END
$$;
COMMENT ON FUNCTION idem_health_ring() IS
'for idem_health(): tables that are missing or in conflict after a load, or on a subscriber';
CREATE OR REPLACE FUNCTION idem_health_triggers()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'warning',
		   format('Trigger %I on %I %s.', t.tgname, c.relname,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   ELSE 'fires only during replication' END),
		   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
				  CASE installed.mode WHEN 'O' THEN 'ENABLE'
									  WHEN 'R' THEN 'ENABLE REPLICA'
									  ELSE 'ENABLE ALWAYS' END,
				  t.tgname)
	FROM pg_extension e
		 JOIN pg_class c ON c.oid = ANY (e.extconfig)
		 JOIN pg_trigger t ON t.tgrelid = c.oid,
		 LATERAL (SELECT CASE t.tgname
							 WHEN 'idem_invalidate' THEN 'O'
							 WHEN 'idem_invalidate_row' THEN 'R'
							 WHEN 'idem_note_consumer' THEN 'A'
							 WHEN 'idem_note_load' THEN 'A'
							 WHEN 'idem_note_truncate' THEN 'A'
							 WHEN 'idem_replace_ring' THEN 'A'
							 WHEN 'idem_separate_decisions' THEN 'A'
						 END::"char") installed(mode)
	WHERE e.extname = 'idem_inbox' AND t.tgenabled <> installed.mode AND t.tgenabled <> 'A'
$$;
COMMENT ON FUNCTION idem_health_triggers() IS
'for idem_health(): triggers that are disabled, or that pg_restore --disable-triggers has reset';
CREATE OR REPLACE FUNCTION idem_health_publications()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH member AS (
		SELECT p.pubname, c.oid::regclass::text AS relation, c.relname, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   p.puballtables OR n.oid IS NOT NULL OR r.oid IS NOT NULL AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE e.extname = 'idem_inbox'
	), publication AS (
		SELECT pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubname, all_operations
		-- The outbox alone is for change data capture, not for a copy of the inbox.
		HAVING bool_or(published AND relname <> 'idem_outbox')
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I ADD TABLE %s; -- then refresh its subscriptions', pubname, missing)
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; -- then copy the inbox to its subscribers again',
				  pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); -- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;
COMMENT ON FUNCTION idem_health_publications() IS
'for idem_health(): publications that contain only part of the inbox, or a table without a replica identity';
CREATE OR REPLACE FUNCTION idem_health()
	RETURNS TABLE ("check" text, status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '250ms'
	SET jit = off
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	no_finding text;
BEGIN
	FOR "check", no_finding IN VALUES
		('maintenance', NULL),
		('retention', NULL),
		('indexes', 'All indexes are present and valid.'),
		('triggers', 'All triggers are enabled.'),
		('ring', 'No restore is incomplete or in conflict.'),
		('version', NULL),
		('publications', 'No publication contains only part of the inbox.'),
		('privileges', 'Only the owner and superusers may write to the tables.'),
		('casts', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'All tables and sequences are logged.'),
		('retries', NULL)
	LOOP
		-- Grants made for version 1.2 lack this function.
		CONTINUE WHEN "check" = 'retries' AND NOT has_function_privilege(home || '.idem_health_retries()', 'EXECUTE');
		BEGIN
			EXECUTE format($q$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning'
							ELSE 'ok' END,
					   COALESCE(string_agg(detail, E'\n' ORDER BY status, detail), $1),
					   string_agg(hint, E'\n' ORDER BY status, detail)
				FROM %s.idem_health_%s()$q$, home, "check")
			INTO status, detail, hint USING no_finding;
		EXCEPTION
			WHEN insufficient_privilege THEN
				RAISE insufficient_privilege USING MESSAGE = SQLERRM,
					HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
			WHEN lock_not_available THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := format('SELECT * FROM %s.idem_health_%s(); -- shows the full error', home, "check");
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_health() IS
'checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
CREATE FUNCTION idem_health_retries()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT CASE WHEN stalled IS NULL THEN 'ok' ELSE 'warning' END,
			   format('Messages being retried: %%s. Parked: %%s.', retrying, parked) ||
			   COALESCE(' Retries have been due for over ten minutes for: ' || stalled || '.', ''),
			   CASE WHEN stalled IS NOT NULL THEN $1 END
		FROM (SELECT count(*) FILTER (WHERE state = 'retrying'), count(*) FILTER (WHERE state = 'parked'),
					 string_agg(DISTINCT consumer, ', ') FILTER (WHERE state = 'retrying' AND COALESCE(due_at, since) < now() - interval '10 min')
			  FROM %s.idem_attention) entries(retrying, parked, stalled)$q$, home)
	USING format('SELECT * FROM %s.idem_attention WHERE state = ''retrying''; -- then start the application''s retry loop or sweeper', home);
END
$$;
COMMENT ON FUNCTION idem_health_retries() IS
'for idem_health(): messages that are being retried or parked, and due retries that no application takes';
REVOKE ALL ON FUNCTION idem_health_retries() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retries() TO pg_monitor;

CREATE OR REPLACE FUNCTION idem_grant(role name, kind text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, version}';
	consumer text[] := lookups || '{
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register,
		fail, retry_next, claim_retry,
		send, send_text, unsent, unsent_next, unsent_ready, unsent_take, unsent_fail, sent}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows}';
	operator text[] := monitor || lookups || '{
		register, unregister, require_claim, resolve, forget, forget_many, rewind, replay, settle, erase,
		import, import_position, set_retention, maintain, pack, stats_reset,
		check, filter_rows, filter_denies,
		inbox, dead_letters, letter, outbox, quarantine, resolution, consumer}';
	test text[] := '{reset, age, maintain}';

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test
								 WHEN 'backup' THEN '{}' WHEN 'replication' THEN '{}' END;
	inbox pg_extension := (SELECT e FROM pg_extension e WHERE extname = 'idem_inbox');
	privilege text;
BEGIN
	IF NOT pg_has_role(inbox.extowner, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as %s, which owns the extension.', inbox.extowner::regrole);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use consumer, operator, monitor, backup, replication or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', inbox.extnamespace::regnamespace, role);
	FOR privilege IN
		SELECT COALESCE('EXECUTE ON ROUTINE ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass)
		FROM pg_depend d
			 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
		WHERE (d.refclassid, d.refobjid, d.deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
		  AND (substring(COALESCE(p.proname, c.relname) FROM '^idem_(.*)') LIKE ANY (patterns)
			   OR kind IN ('backup', 'replication') AND c.oid = ANY (inbox.extconfig))
	LOOP
		EXECUTE format('GRANT %s TO %I', privilege, role);
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_grant(name, text) IS
'for the extension''s owner: grants a role what a consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema';

--
-- A role that could use an older function may use those that succeed it.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	command pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox FROM pg_extension WHERE extname = 'idem_inbox';
	FOR command IN
		WITH member AS (
			SELECT COALESCE(p.proname, c.relname) AS name, COALESCE(p.proacl, c.relacl) AS acl,
				   COALESCE(p.proowner, c.relowner) AS owner,
				   COALESCE('EXECUTE ON FUNCTION ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass) AS privilege
			FROM pg_depend d
				 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
				 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e'
		)
		SELECT DISTINCT format('GRANT %s TO %s', heir.privilege, COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM (VALUES ('dead', 'fail'), ('dead', 'retry_next'), ('dead', 'claim_retry'), ('send', 'send_text'),
					 ('unsent', 'unsent_ready'), ('unsent_next', 'unsent_take'), ('sent', 'unsent_fail'),
					 ('resolve', 'settle'), ('resolve', 'replay'), ('quarantine', 'letter')) v(older, newer)
			 JOIN member model ON model.name = 'idem_' || v.older
			 JOIN member heir ON heir.name = 'idem_' || v.newer,
			 aclexplode(model.acl) a
		WHERE a.privilege_type IN ('EXECUTE', 'SELECT') AND a.grantee NOT IN (model.owner, 'pg_database_owner'::regrole)
	LOOP
		EXECUTE format('CALL %s.idem_execute_outside_extension($1)', inbox.home) USING command;
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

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
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT'
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for functions that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_depend d JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid), aclexplode(p.proacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND p.prosecdef AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND c.relkind IN ('r', 'v', 'f', 'S')
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could read every table, as for backups or replication, must be
	-- able to read the new ones too, or its next pg_dump would fail.
	FOR command IN
		WITH member AS (
			SELECT c.oid, c.relkind, c.relowner, c.relacl, d.xmin = this_transaction AS is_new
			FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND c.relkind IN ('r', 'S')
		), reader AS (
			SELECT a.grantee
			FROM member m, aclexplode(m.relacl) a
			WHERE NOT m.is_new AND m.relkind = 'r' AND a.privilege_type = 'SELECT'
			  AND a.grantee NOT IN (0, m.relowner, 'pg_database_owner'::regrole)
			GROUP BY a.grantee
			HAVING count(DISTINCT m.oid) = (SELECT count(*) FROM member WHERE NOT is_new AND relkind = 'r')
		)
		SELECT format('GRANT SELECT ON %s TO %s', m.oid::regclass, r.grantee::regrole)
		FROM member m, reader r
		WHERE m.is_new
	LOOP
		EXECUTE outside USING command;
	END LOOP;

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

	-- pg_write_all_data applies to every table and needs no warning here.
	FOR finding IN EXECUTE format($q$
		SELECT * FROM %s.idem_health_privileges()
		WHERE NOT starts_with(hint, 'REVOKE pg_write_all_data')$q$, home)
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
