/* idem_inbox_compat--1.1.sql */

-- complain if script is sourced in psql, rather than via CREATE EXTENSION
\echo Use "CREATE EXTENSION idem_inbox_compat" to load this file. \quit

DO $$
BEGIN
	IF EXISTS (SELECT FROM pg_extension
			   WHERE extname = 'idem_inbox' AND extversion IN ('0.9', '1.0'))
	THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'idem_inbox_compat requires idem_inbox 1.1 or later',
			HINT = 'Run ALTER EXTENSION idem_inbox UPDATE first.';
	END IF;
END
$$;

CREATE SCHEMA idem_compat;
COMMENT ON SCHEMA idem_compat IS
'calls of the early 1.0 release of idem_inbox; put this schema first in search_path';

-- The argument types match those of the current function, so this one hides it.
CREATE FUNCTION idem_compat.idem_begin(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, lease interval DEFAULT NULL,
	max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME', 'idem_begin_compat' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_compat.idem_begin IS
'begins a two-phase attempt and returns only the outcome; a claimed message is always at attempt 1';

CREATE FUNCTION idem_compat.idem_complete(result jsonb DEFAULT NULL) RETURNS int4
	AS 'MODULE_PATHNAME', 'idem_complete_claims' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_compat.idem_complete(jsonb) IS
'completes the claims of this transaction and returns their number, like idem_finish()';

CREATE FUNCTION idem_compat.idem_complete(text) RETURNS int4
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	RETURN idem_compat.idem_complete($1::jsonb);
COMMENT ON FUNCTION idem_compat.idem_complete(text) IS
'accepts the result as an untyped literal or parameter, which would otherwise be ambiguous';

-- A polymorphic function needs a string body, and so a qualified name.
DO $$
BEGIN
	EXECUTE pg_catalog.format($create$
		CREATE FUNCTION idem_compat.idem_status(
			message_id anycompatible, consumer text,
			OUT state text, OUT received_at timestamptz,
			OUT completed_at timestamptz, OUT attempt int4,
			OUT lease_until timestamptz, OUT fingerprint bytea, OUT result jsonb
		) RETURNS SETOF record
			AS %L LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 1$create$,
		pg_catalog.format($body$
			SELECT state, received_at, completed_at, attempt, lease_until,
				   fingerprint, result
			FROM %s.idem_status($1, $2)
			WHERE state OPERATOR(pg_catalog.<>) 'abandoned'$body$,
			(SELECT extnamespace::regnamespace FROM pg_extension
			 WHERE extname = 'idem_inbox')));
END
$$;
COMMENT ON FUNCTION idem_compat.idem_status IS
'the record of a message; no row after its attempt was abandoned';

CREATE VIEW idem_compat.idem_inbox AS
	SELECT message_id, consumer, state, received_at, completed_at, attempt,
		   lease_until, fingerprint, result
	FROM idem_inbox WHERE state <> 'abandoned';
COMMENT ON VIEW idem_compat.idem_inbox IS 'all records except abandoned attempts';

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA idem_compat FROM PUBLIC;

-- Each wrapper starts with the grantees of what it wraps.  They need USAGE too:
-- search_path silently skips a schema without it.
CREATE PROCEDURE idem_compat.idem_execute_outside_extension(command text)
	AS 'MODULE_PATHNAME' LANGUAGE C;
SET LOCAL search_path = pg_catalog, pg_temp;
DO $$
DECLARE
	command text;
BEGIN
	FOR command IN
		SELECT format('GRANT USAGE ON SCHEMA idem_compat TO %1$s; GRANT %2$s ON %3$s TO %1$s',
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'),
					  a.privilege_type, w.wrapper)
		FROM (VALUES ('idem_begin', 'FUNCTION idem_compat.idem_begin'),
					 ('idem_finish', 'FUNCTION idem_compat.idem_complete(jsonb)'),
					 ('idem_finish', 'FUNCTION idem_compat.idem_complete(text)'),
					 ('idem_status', 'FUNCTION idem_compat.idem_status'),
					 ('idem_inbox', 'idem_compat.idem_inbox')) w(name, wrapper)
			 JOIN (SELECT tableoid, oid, proname, proacl FROM pg_proc
				   UNION ALL
				   SELECT tableoid, oid, relname, relacl FROM pg_class
				  ) o(classid, objid, name, acl) USING (name)
			 JOIN pg_depend d USING (classid, objid)
			 JOIN pg_extension e ON e.oid = d.refobjid,
			 aclexplode(o.acl) a
		WHERE d.deptype = 'e' AND e.extname = 'idem_inbox'
		  AND a.privilege_type IN ('EXECUTE', 'SELECT')
	LOOP
		CALL idem_compat.idem_execute_outside_extension(command);
	END LOOP;
END
$$;
DROP PROCEDURE idem_compat.idem_execute_outside_extension;
