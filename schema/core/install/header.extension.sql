-- complain if script is sourced in psql, rather than via CREATE EXTENSION
\echo Use "CREATE EXTENSION idem_inbox" to load this file. \quit

-- make joins the files in schema/ into this script, in the order of order.list.
--
-- Indexes, constraints and sequences are named explicitly, because the library
-- finds them by name.  PUBLIC may use only the message id's own functions and
-- idem_clock(): a role that can claim can make messages vanish.

-- A function that somebody has put here beforehand could be taken for one of
-- these: PostgreSQL prefers text to any type.
DO $$
DECLARE
	planted pg_catalog.text := (
		SELECT pg_catalog.min(p.oid::pg_catalog.regprocedure::pg_catalog.text)
		FROM pg_catalog.pg_proc p
			 JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) p.pronamespace
		WHERE n.nspname OPERATOR(pg_catalog.=) pg_catalog.current_schema()
		  AND p.proname OPERATOR(pg_catalog.~) '^_?idem_');
	target pg_catalog.name := pg_catalog.current_schema();
	is_starter pg_catalog.bool :=
		pg_catalog.to_regprocedure(pg_catalog.format('%I.require_finish()', target)) IS NOT NULL
		AND pg_catalog.to_regclass(pg_catalog.format('%I.processed', target)) IS NOT NULL;
BEGIN
	IF planted IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = pg_catalog.format('function %s already exists', planted),
			HINT = CASE WHEN is_starter
				THEN 'This schema holds the starter inbox. To keep its ids, install with examples/starter/move-up.sql instead.'
				ELSE 'Drop it, or create the extension in another schema.' END;
	END IF;
END
$$;
