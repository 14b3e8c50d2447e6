--
-- The files of idem_inbox_compat are gone, so a dump that names it could not be restored.
--
DO $$
BEGIN
	IF EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname OPERATOR(pg_catalog.=) 'idem_inbox_compat') THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'extension "idem_inbox_compat" is no longer supported',
			HINT = 'Change the programs that use schema idem_compat, run DROP EXTENSION idem_inbox_compat, and repeat the update.';
	END IF;
END
$$;
