--
-- What this edition provides for schema/optional/citus/citus.shared.sql; see also src/optional/citus/citus.c
--
-- The table idem_citus gets a schema of its own.  In the inbox's, a GRANT ON ALL TABLES
-- would let other roles add triggers, which would run as the extension's owner.  In the
-- private one, the pg_dump of a backup role could not reach it.
CREATE FUNCTION idem_inbox_private._idem_prepare_for_citus() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	owner regrole := (SELECT nspowner FROM pg_namespace WHERE nspname = 'idem_inbox_citus');
BEGIN
	IF owner IS NULL THEN
		CREATE SCHEMA idem_inbox_citus;
	ELSIF NOT pg_has_role(owner::oid, current_user, 'USAGE') THEN
		RAISE duplicate_schema USING
			MESSAGE = format('schema "idem_inbox_citus" belongs to role %s', owner),
			HINT = 'Drop or rename it.';
	END IF;
	IF NOT has_schema_privilege('public', 'idem_inbox_citus', 'USAGE') THEN
		GRANT USAGE ON SCHEMA idem_inbox_citus TO PUBLIC;
	END IF;
END
$$;
