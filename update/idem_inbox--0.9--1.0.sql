/* idem_inbox--0.9--1.0.sql */

-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.0'" to load this file. \quit

--
-- What users granted, and what they built on it, outlives the update. GRANT and
-- REVOKE are for new objects only: on others they would make a dump leave out
-- what users granted.
--
-- A function with other arguments or another result: create the new one as
-- idem_inbox--1.0.sql does, with its comment, and right after that
--
--	CALL pg_temp.replace_function('idem_f(text)', 'idem_f(anycompatible)');
--
-- The new one then is the old one, to whoever was granted it, has something
-- that depends on it or is just calling it. If only the result differs, rename
-- the old one first.
--
CREATE PROCEDURE pg_temp.replace_function(old regprocedure, new regprocedure)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS
$$
DECLARE
	was pg_proc;
	becomes pg_proc;
BEGIN
	SELECT * INTO STRICT was FROM pg_proc WHERE oid = old;
	SELECT * INTO STRICT becomes FROM pg_proc WHERE oid = new;

	-- Stored expressions go by the old types; anycompatible takes them, too.
	IF ((was.prorettype, was.proretset, was.pronargs, was.proallargtypes)
		IS DISTINCT FROM
		(becomes.prorettype, becomes.proretset, becomes.pronargs, becomes.proallargtypes)
		OR EXISTS (SELECT FROM unnest(was.proargtypes, becomes.proargtypes) a(old, new)
						JOIN pg_type t ON t.oid = a.new
				   WHERE a.new <> a.old AND t.typtype <> 'p'))
	   AND EXISTS (SELECT FROM pg_depend
				   WHERE refclassid = 'pg_proc'::regclass AND refobjid = old)
	THEN
		RAISE dependent_objects_still_exist USING
			MESSAGE = format('cannot change function %s because other objects depend on it', old),
			DETAIL = (SELECT string_agg(pg_describe_object(classid, objid, objsubid), E'\n')
					  FROM pg_depend
					  WHERE refclassid = 'pg_proc'::regclass AND refobjid = old),
			HINT = 'Drop them, update the extension, and create them anew.';
	END IF;

	DELETE FROM pg_depend
	WHERE classid = 'pg_proc'::regclass AND objid = old AND deptype = 'n';
	UPDATE pg_depend SET objid = old
	WHERE classid = 'pg_proc'::regclass AND objid = new AND deptype = 'n';
	DELETE FROM pg_description
	WHERE classoid = 'pg_proc'::regclass AND objoid = old;
	UPDATE pg_description SET objoid = old
	WHERE classoid = 'pg_proc'::regclass AND objoid = new;
	EXECUTE format('DROP FUNCTION %s', new);

	becomes.oid := was.oid;
	becomes.proowner := was.proowner;
	becomes.proacl := was.proacl;
	DELETE FROM pg_proc WHERE oid = old;
	INSERT INTO pg_proc VALUES (becomes.*);
END
$$;

--
-- A view with other columns:
--
--	CALL pg_temp.drop_view('idem_v');
--
-- and create it as idem_inbox--1.0.sql does, with comment and GRANT.
--
CREATE TEMP TABLE granted (view name, item aclitem);

CREATE PROCEDURE pg_temp.drop_view(view regclass)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS
$$
BEGIN
	INSERT INTO granted
	SELECT relname, item FROM pg_class, unnest(relacl) item WHERE oid = view;
	EXECUTE format('DROP VIEW %s', view);
END
$$;

CREATE PROCEDURE pg_temp.grant_views()
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS
$$
DECLARE
	v record;
BEGIN
	FOR v IN
		SELECT c.oid, c.relowner, c.acl, array_agg(g.item) AS items
		FROM granted g
			 JOIN (SELECT oid, relname, relowner,
						  COALESCE(relacl, acldefault('r', relowner)) AS acl
				   FROM pg_class) c ON c.relname = g.view
			 JOIN pg_depend d ON d.classid = 'pg_class'::regclass
							 AND d.objid = c.oid AND d.deptype = 'e'
			 JOIN pg_extension e ON e.oid = d.refobjid AND e.extname = 'idem_inbox'
		WHERE NOT EXISTS (SELECT FROM aclexplode(ARRAY[g.item]) user_made
							   JOIN aclexplode(c.acl) scripted USING (grantee))
		GROUP BY c.oid, c.relowner, c.acl
	LOOP
		UPDATE pg_class SET relacl = v.acl || v.items WHERE oid = v.oid;
		-- Below that are PUBLIC and the server's own roles.
		INSERT INTO pg_shdepend
		SELECT DISTINCT d.oid, 'pg_class'::regclass::oid, v.oid, 0,
						'pg_authid'::regclass::oid, role, 'a'::"char"
		FROM aclexplode(v.items) a, unnest(ARRAY[a.grantee, a.grantor]) role,
			 pg_database d
		WHERE d.datname = current_database() AND role >= 16384
		  AND role <> v.relowner;
	END LOOP;
END
$$;

--
-- Before anything that changes tables, with the lock that this takes: SHARE for
-- CREATE INDEX, ACCESS EXCLUSIVE for ALTER TABLE:
--
--	CALL pg_temp.lock_tables('SHARE');
--
-- Table by table, the update and a transaction that claims would wait for each
-- other, and PostgreSQL would let the claim fail.  So this waits for long only
-- while it holds no table, and as lock_timeout says.
--
CREATE PROCEDURE pg_temp.lock_tables(mode text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	SET lock_timeout FROM CURRENT AS
$$
DECLARE
	tables regclass[] := ARRAY(
		SELECT c.oid FROM pg_class c
			 JOIN pg_depend d ON d.classid = 'pg_class'::regclass
							 AND d.objid = c.oid AND d.deptype = 'e'
			 JOIN pg_extension e ON e.oid = d.refobjid AND e.extname = 'idem_inbox'
		WHERE c.relkind = 'r' AND c.relpersistence = 'p' ORDER BY c.oid);
	busy regclass := tables[1];
	holds_one bool;
BEGIN
	LOOP
		holds_one := false;
		BEGIN
			EXECUTE format('LOCK TABLE %s IN %s MODE', busy, mode);
			holds_one := true;
			SET LOCAL lock_timeout = '50ms';
			FOREACH busy IN ARRAY tables LOOP
				EXECUTE format('LOCK TABLE %s IN %s MODE', busy, mode);
			END LOOP;
			RETURN;
		EXCEPTION WHEN lock_not_available THEN
			IF NOT holds_one THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;

-- What differs from 0.9 begins here.

-- For tables and indexes below; first, while this holds nothing that a claim needs.
CALL pg_temp.lock_tables('ACCESS EXCLUSIVE');

--
-- Message ids as applications hold them: text, uuid or a number.
--
CREATE FUNCTION idem_claim(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'claims a message for a consumer in this transaction, which does the work; recorded as completed, since it commits only with the work. fingerprint: digest of the content, see idem_fingerprint(). max_wait: how long to wait for another open transaction that holds the message (0: not at all; NULL: as long as lock_timeout lets it). Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer with idem_inbox.auto_register = off, 42501 for another owner''s consumer, 25006 when read-only, 40001 under SERIALIZABLE for a record the snapshot cannot see';
CALL pg_temp.replace_function('idem_claim(text, text, bytea, interval)',
	'idem_claim(anycompatible, text, bytea, interval)');

CREATE FUNCTION idem_claim_many(
	message_ids anycompatiblearray, consumer text,
	fingerprints bytea[] DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT message_id text, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'claims a batch of messages as idem_claim() would each; one row an element, in the order given; an id that comes twice is claimed, then a duplicate. Claims in key order, so that batches of one consumer that overlap do not deadlock while each transaction claims one. fingerprints: one an element, NULL where unknown. max_wait: for the whole call; 0 reports what others hold as busy. Errors: 22004 for a NULL element, naming its position, 2202E for arrays of several dimensions or of different lengths, else as idem_claim()';
CALL pg_temp.replace_function('idem_claim_many(text[], text, bytea[], interval)',
	'idem_claim_many(anycompatiblearray, text, bytea[], interval)');

CREATE FUNCTION idem_begin(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, lease interval DEFAULT NULL,
	max_wait interval DEFAULT NULL,
	OUT outcome idem_outcome, OUT attempt int4
) RETURNS record
	AS 'MODULE_PATHNAME', 'idem_begin_attempt'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'phase one of a two-phase record, for a side effect outside the database: in progress once committed, and committed synchronously. attempt: the fencing token of the further calls, NULL unless claimed. lease: how long a redelivery is told in_progress (NULL: the consumer''s, else idem_inbox.lease). fingerprint, max_wait and errors: as idem_claim(). Call it in FROM: (idem_begin(...)).* calls it twice';
CALL pg_temp.replace_function('idem_begin(text, text, bytea, interval, interval)',
	'idem_begin(anycompatible, text, bytea, interval, interval)');

CREATE FUNCTION idem_complete(
	message_id anycompatible, consumer text,
	result jsonb DEFAULT NULL, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'phase two of a two-phase record: true if now completed, false if it already was. result: kept for a duplicate, see idem_status(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 if the attempt is not the record''s, else as idem_claim()';
CALL pg_temp.replace_function('idem_complete(text, text, jsonb, int4)',
	'idem_complete(anycompatible, text, jsonb, int4)');

CREATE FUNCTION idem_seen(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'whether the message has been processed: a completed record of it is committed. A cheap filter in front of idem_claim(), never instead of it. Waits for nobody and writes nothing, also on a hot standby';
CALL pg_temp.replace_function('idem_seen(text, text)',
	'idem_seen(anycompatible, text)');

CREATE FUNCTION idem_status(
	message_id anycompatible, consumer text,
	OUT state text, OUT received_at timestamptz, OUT completed_at timestamptz,
	OUT attempt int4, OUT lease_until timestamptz, OUT fingerprint bytea,
	OUT result jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'the record of a message as one row, no row without a record: state completed, in_progress or needs_reconciliation, times, attempt (NULL: it has no number), lease and the stored result; or, as abandoned, the number that an attempt has left which was given up. Also on a hot standby';
CALL pg_temp.replace_function('idem_status(text, text)',
	'idem_status(anycompatible, text)');

CREATE FUNCTION idem_result(message_id anycompatible, consumer text) RETURNS jsonb
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'the result stored with a completed record, to answer a duplicate as the first was answered; NULL without one. Also on a hot standby';
CALL pg_temp.replace_function('idem_result(text, text)',
	'idem_result(anycompatible, text)');

CREATE FUNCTION idem_extend(
	message_id anycompatible, consumer text, lease interval, attempt int4 DEFAULT NULL
) RETURNS timestamptz
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'heartbeat of a long side effect: the lease ends so long from now (NULL: the consumer''s lease, else idem_inbox.lease), by the server''s clock; returns when. Committed synchronously. attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
CALL pg_temp.replace_function('idem_extend(text, text, interval, int4)',
	'idem_extend(anycompatible, text, interval, int4)');

CREATE FUNCTION idem_takeover(
	message_id anycompatible, consumer text, lease interval DEFAULT NULL
) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'after an attempt''s lease ran out: exactly one caller gets the next attempt number, the fencing token of its further calls; the others, and a call without such an attempt, get NULL. Committed synchronously. lease: of the new attempt (NULL: the consumer''s, else idem_inbox.lease). Errors: as idem_claim()';
CALL pg_temp.replace_function('idem_takeover(text, text, interval)',
	'idem_takeover(anycompatible, text, interval)');

CREATE FUNCTION idem_abandon(
	message_id anycompatible, consumer text, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'the side effect certainly did not happen: gives the attempt up, so that the message can be claimed again, with the next number; false if there is none or it is completed. attempt: the fencing token; NULL: not checked. Errors: 55000 at another attempt, else as idem_claim()';
CALL pg_temp.replace_function('idem_abandon(text, text, int4)',
	'idem_abandon(anycompatible, text, int4)');

CREATE FUNCTION idem_resolve(message_id anycompatible, consumer text, action text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'a person''s decision on what idem_attention lists, recorded with role and time in idem_resolution: complete (the side effect happened), abandon (it certainly did not), forget (process the message again), dismiss (leave it at that: a delivery with other content, or a message that was given up); true if it changed anything. Errors: 22023 for another action, P0002 to complete without a record, else as idem_claim()';
CALL pg_temp.replace_function('idem_resolve(text, text, text)',
	'idem_resolve(anycompatible, text, text)');

CREATE FUNCTION idem_forget(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'for the administrator: forgets the record, so that the message is processed again, with the next attempt''s number if it had one; false without a record';
CALL pg_temp.replace_function('idem_forget(text, text)',
	'idem_forget(anycompatible, text)');

CREATE FUNCTION idem_import(
	message_id anycompatible, consumer text,
	received_at timestamptz DEFAULT NULL, fingerprint bytea DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'brings a record of another inbox, as completed: SELECT idem_import(...) FROM old_inbox; true: brought, false: the message has a record already, which stays. Consumers need not stop; a claim of the message waits until the import commits. received_at: when the message was received (NULL or in the future: now); the record is kept for the retention from now on. Errors: 22008 if received_at is infinite, else as idem_claim()';
CALL pg_temp.replace_function('idem_import(text, text, timestamptz, bytea)',
	'idem_import(anycompatible, text, timestamptz, bytea)');

CREATE FUNCTION idem_filter_denies(
	generation int4, consumer text, message_id anycompatible
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_filter_denies_sql'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'whether the filter of generation 1, 2 or 3 says that it certainly has no record of the message; false also if it is not ready. Error: 22023 for another generation';
CALL pg_temp.replace_function('idem_filter_denies(int4, text, text)',
	'idem_filter_denies(int4, text, anycompatible)');

CREATE FUNCTION idem_short_id(id text) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_short_id(text) IS
'an id that may be too long, such as a mail''s Message-ID: up to 1024 bytes as it is, else its digest (SHA-256). No two ids give one. Pass each call of a consumer the same: what the producer sent, shortened once';
REVOKE ALL ON FUNCTION idem_short_id(text) FROM PUBLIC;

--
-- People see ids as text, and find them by it.
--
-- What people see instead, in views: text for every driver and function, which
-- compares with a uuid and a number, too.
CREATE DOMAIN idem_id AS text;
COMMENT ON DOMAIN idem_id IS
'a message''s id for people: text, and comparable with a uuid or a number';

-- All are replaced by their text in a plan, which indexes and joins know.
CREATE FUNCTION idem_message_id_eq_uuid(idem_id, uuid) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_uuid_eq(uuid, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_eq_int8(idem_id, int8) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_int8_eq(int8, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_ne_uuid(idem_id, uuid) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_uuid_ne(uuid, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_ne_int8(idem_id, int8) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_int8_ne(int8, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE OPERATOR = (
	LEFTARG = idem_id, RIGHTARG = uuid,
	FUNCTION = idem_message_id_eq_uuid, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR = (
	LEFTARG = uuid, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_uuid_eq, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR = (
	LEFTARG = idem_id, RIGHTARG = int8,
	FUNCTION = idem_message_id_eq_int8, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR = (
	LEFTARG = int8, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_int8_eq, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = idem_id, RIGHTARG = uuid,
	FUNCTION = idem_message_id_ne_uuid, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = uuid, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_uuid_ne, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = idem_id, RIGHTARG = int8,
	FUNCTION = idem_message_id_ne_int8, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = int8, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_int8_ne, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
COMMENT ON OPERATOR = (idem_id, uuid) IS 'the id is the UUID, in its canonical text';
COMMENT ON OPERATOR = (uuid, idem_id) IS 'the id is the UUID, in its canonical text';
COMMENT ON OPERATOR = (idem_id, int8) IS 'the id is the number''s digits';
COMMENT ON OPERATOR = (int8, idem_id) IS 'the id is the number''s digits';
COMMENT ON OPERATOR <> (idem_id, uuid) IS 'the id is not the UUID';
COMMENT ON OPERATOR <> (uuid, idem_id) IS 'the id is not the UUID';
COMMENT ON OPERATOR <> (idem_id, int8) IS 'the id is not the number';
COMMENT ON OPERATOR <> (int8, idem_id) IS 'the id is not the number';

-- A comparison of rows, (message_id, consumer) IN …, asks a btree family what
-- its operators mean.
CREATE OPERATOR FAMILY idem_id_ops USING btree;
COMMENT ON OPERATOR FAMILY idem_id_ops USING btree IS
'what comparisons of a message''s id mean in one of rows; not for indexes';
ALTER OPERATOR FAMILY idem_id_ops USING btree ADD
	OPERATOR 3 = (idem_id, uuid), OPERATOR 3 = (uuid, idem_id),
	OPERATOR 3 = (idem_id, int8), OPERATOR 3 = (int8, idem_id);

-- All that changes tables comes after this.
CALL pg_temp.lock_tables('ACCESS EXCLUSIVE');

-- Finds records by their id's text, which is what the views show.
CREATE FUNCTION idem_text_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_text_handler(internal) IS
'the access method idem_text';
CREATE ACCESS METHOD idem_text TYPE INDEX HANDLER idem_text_handler;
COMMENT ON ACCESS METHOD idem_text IS
'finds records by their id''s text in the table''s unique index; holds nothing itself';
CREATE OPERATOR CLASS idem_text_text_ops
	DEFAULT FOR TYPE text USING idem_text AS
	OPERATOR 1 pg_catalog.= (text, text),
	OPERATOR 1 = (idem_id, uuid), OPERATOR 1 = (idem_id, int8);
CREATE OPERATOR CLASS idem_text_int4_ops
	DEFAULT FOR TYPE int4 USING idem_text AS
	OPERATOR 1 pg_catalog.= (int4, int4);
CREATE INDEX idem_generation_1_text ON idem_generation_1
	USING idem_text ((message_id::text), consumer_id);
CREATE INDEX idem_generation_2_text ON idem_generation_2
	USING idem_text ((message_id::text), consumer_id);
CREATE INDEX idem_generation_3_text ON idem_generation_3
	USING idem_text ((message_id::text), consumer_id);
CREATE INDEX idem_kept_text ON idem_kept
	USING idem_text ((message_id::text), consumer_id);

REVOKE ALL ON FUNCTION idem_text_handler(internal) FROM PUBLIC;

-- A view whose output changes while a statement runs cannot be joined by an
-- index: PostgreSQL computes all of it first. So this promises not to, and for
-- the state of a lease either moment is right.
CREATE FUNCTION idem_clock() RETURNS timestamptz
	AS 'clock_timestamp' LANGUAGE internal STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_clock() IS
'the current time, for the view idem_inbox';

CALL pg_temp.drop_view('idem_inbox');
CALL pg_temp.drop_view('idem_attention');
CALL pg_temp.drop_view('idem_failing');
ALTER TABLE idem_quarantine
	ALTER message_id TYPE idem_id COLLATE "C" USING message_id::text;
ALTER TABLE idem_resolution
	ALTER message_id TYPE idem_id USING message_id::text;

CREATE VIEW idem_inbox AS
	SELECT r.message_id::idem_id AS message_id,
		   c.name AS consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   r.lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result
	FROM (SELECT * FROM idem_generation_1
		  UNION ALL
		  SELECT * FROM idem_generation_2
		  UNION ALL
		  SELECT * FROM idem_generation_3
		  UNION ALL
		  SELECT * FROM idem_kept) r
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
	WHERE r.completed_at IS NULL
	   OR r.completed_at OPERATOR(pg_catalog.>) '-infinity'::pg_catalog.timestamptz;
COMMENT ON VIEW idem_inbox IS
'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; filter on message_id and consumer to use the index';

CREATE VIEW idem_attention AS
	WITH home AS (
		SELECT e.extnamespace::pg_catalog.regnamespace AS schema
		FROM pg_catalog.pg_extension e
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
	)
	SELECT CASE
			   WHEN r.lease_until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()
			   THEN 'in progress for long'
			   ELSE 'lease ran out'
		   END AS reason,
		   r.message_id::idem_id AS message_id,
		   c.name AS consumer,
		   r.received_at AS since,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) r.received_at AS age,
		   r.attempt,
		   NULL::int8 AS deliveries,
		   r.detail OPERATOR(pg_catalog.->>) 'role' AS role,
		   r.detail OPERATOR(pg_catalog.->>) 'application_name' AS application_name,
		   r.detail OPERATOR(pg_catalog.->>) 'client_addr' AS client_addr,
		   pg_catalog.format('SELECT %s.idem_resolve(%L, %L, ''complete''); -- or ''abandon'', if it certainly did not happen',
							 home.schema, r.message_id, c.name) AS resolve,
		   NULL::text AS error,
		   NULL::jsonb AS payload
	FROM (SELECT * FROM idem_generation_1 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT * FROM idem_generation_2 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT * FROM idem_generation_3 WHERE completed_at IS NULL) r
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
	WHERE r.lease_until IS NULL
	   OR r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
	   OR r.received_at OPERATOR(pg_catalog.+) idem_attention_after() OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
	UNION ALL
	SELECT CASE WHEN q.given_up THEN 'given up' ELSE 'mismatch' END,
		   q.message_id, c.name, q.first_at,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) q.first_at,
		   NULL, q.deliveries,
		   q.delivered_to OPERATOR(pg_catalog.->>) 'role',
		   q.delivered_to OPERATOR(pg_catalog.->>) 'application_name',
		   q.delivered_to OPERATOR(pg_catalog.->>) 'client_addr',
		   pg_catalog.format(CASE
								 WHEN q.given_up THEN 'SELECT %s.idem_resolve(%L, %L, ''forget''); -- to process it when it is sent again; or ''dismiss'', to leave it at that'
								 ELSE 'SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- or ''forget'', to process the new content'
							 END,
							 home.schema, q.message_id, c.name),
		   q.delivered_to OPERATOR(pg_catalog.->>) 'reason',
		   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
				THEN q.delivered_to OPERATOR(pg_catalog.->) 'payload' END
	FROM (SELECT tableoid, *, fingerprint OPERATOR(pg_catalog.=) '' AS given_up
		  FROM idem_quarantine) q
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id
	WHERE q.dismissed_at IS NULL;
COMMENT ON VIEW idem_attention IS
'what a person should look at: attempts whose lease ran out, attempts in progress for longer than idem_inbox.attention_after, deliveries with other content, messages that were given up (error: why; payload: only for who may read idem_quarantine); who claimed or delivered, as of then, and the call that resolves each';
GRANT SELECT ON idem_attention TO pg_monitor;

CREATE VIEW idem_failing AS
	SELECT f.consumer, f.message_id::idem_id AS message_id, f.times, f.first_at, f.last_at
	FROM idem_failing_rows() f;
COMMENT ON VIEW idem_failing IS
'messages whose claims were rolled back, and not committed since: times, first and last. A handler that always fails shows here. Empty unless the library is in shared_preload_libraries; the idem_inbox.max_failing messages that failed most often, since the server''s start or idem_stats_reset()';
GRANT SELECT ON idem_failing TO pg_monitor;

CREATE FUNCTION idem_claim_strict(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) FROM PUBLIC;

--
-- Retention from the last delivery
--
ALTER TABLE idem_consumer ADD COLUMN renew bool NOT NULL DEFAULT false;
COMMENT ON COLUMN idem_consumer.renew IS
'whether a record''s retention begins anew when a duplicate is delivered';

CREATE FUNCTION idem_register(
	consumer text, retention interval DEFAULT NULL,
	lease interval DEFAULT NULL, owner name DEFAULT NULL,
	renew bool DEFAULT NULL
) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'creates a consumer or changes its policy; what is NULL stays as it is, in a new consumer as the settings say. retention: how long its records are kept if longer than idem_inbox.retention; lease: of attempts that name none; owner: the role whose members may act for it, of a new consumer the current role; renew: whether retention begins anew at each duplicate. To go back to a setting, set the column of idem_consumer to NULL. Errors: 42501 if the current role is no member of the present or the new owner, 42704 for an unknown role';
CALL pg_temp.replace_function('idem_register(text, interval, interval, name)',
	'idem_register(text, interval, interval, name, bool)');

--
-- A name of its own for each function, so that GRANT needs no arguments.
--
ALTER FUNCTION idem_complete(jsonb) RENAME TO idem_finish;
COMMENT ON FUNCTION idem_finish(jsonb) IS
'declares the one-transaction claims of this transaction finished and stores the result with them; returns how many they are. Errors: 54000 for a result with more than 1000 claims, 42501 for a result with a claim that another role made, for a consumer that is not the current one''s';

--
-- No column is named as SQL's keyword.
--
ALTER VIEW idem_generation RENAME COLUMN "table" TO relation;
ALTER FUNCTION idem_check() RENAME TO idem_check_0_9;
CREATE FUNCTION idem_check(
	OUT relation text, OUT consumer_id int4, OUT message_id text, OUT problem text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_check() IS
'what should not be: the records of sealed generations that their filter denies. No row: all is well. Reads the whole of each such generation';
CALL pg_temp.replace_function('idem_check_0_9()', 'idem_check()');

--
-- Messages that fail every time
--
COMMENT ON TABLE idem_quarantine IS
'deliveries whose fingerprint differs from the record''s, counted, and messages that were given up, with an empty fingerprint; read idem_attention, settle with idem_resolve(). A row not delivered again for twice idem_inbox.retention is deleted';
CREATE FUNCTION idem_dead(
	message_id anycompatible, consumer text,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'gives a message up that fails every time: from the commit on it is a duplicate, to be acknowledged, and idem_attention lists it with the reason, until somebody settles it with idem_resolve(); false if it has a record already, which stays. payload: to process it later, if the broker will not have it any more. Errors: 22004 without a reason, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead(anycompatible, text, text, jsonb) FROM PUBLIC;
CREATE FUNCTION idem_failures(
	message_id anycompatible, consumer text,
	OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'how often claims of a message were rolled back since the last that was committed, and when; one row, 0 if none is known: see idem_failing for what is. For a handler that has failed, after its ROLLBACK, to decide about idem_dead(). Errors: 55000 unless the library is in shared_preload_libraries, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_failures(anycompatible, text) FROM PUBLIC;

CREATE PROCEDURE idem_forget_many(
	consumer text,
	received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT NULL,
	message_ids anycompatiblearray DEFAULT NULL::text[],
	two_phase bool DEFAULT false, dry_run bool DEFAULT false,
	INOUT records int8 DEFAULT NULL
)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON TABLE idem_resolution IS
'decisions taken with idem_resolve(), and what idem_forget_many() forgot, by whom and when; kept for twice idem_inbox.retention';
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'for the administrator: forgets finished records of a consumer, so that their messages are processed again: those received from received_from on and before received_to (NULL, or later: the call''s begin), of the messages named, if any are. In batches, each committed by itself, with a row in idem_resolution for each record; records: how many. two_phase: those with an attempt''s number, too; dry_run: only count. Errors: 22004 if both received_from and message_ids are NULL, 25001 in a transaction block unless it is a dry run, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) FROM PUBLIC;

CREATE PROCEDURE idem_unregister(consumer text, unfinished bool DEFAULT false)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'for the administrator: a consumer goes, with its policy and counters; its records are no longer shown and go with their generation. Waits for the transactions that are open; meanwhile claims for it are error 55006, afterwards they are a new consumer''s. unfinished: forget its records that are not completed. Errors: 42704 for an unknown consumer, 55000 if it has such records and unfinished is not set, 25001 in a transaction block, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_unregister(text, bool) FROM PUBLIC;
COMMENT ON COLUMN idem_consumer.created_at IS
'infinity: idem_unregister() is about to delete the consumer';

-- What differs from 0.9 ends here.

CALL pg_temp.grant_views();
DROP PROCEDURE pg_temp.replace_function, pg_temp.drop_view, pg_temp.grant_views,
	pg_temp.lock_tables;
DROP TABLE pg_temp.granted;
