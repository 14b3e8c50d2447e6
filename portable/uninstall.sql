-- Removes the portable edition of idem_inbox, WITH ALL ITS RECORDS, from the
-- current schema.  Changes nothing if another object depends on it.

DO $$
DECLARE
	routines text := (
		SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc
		WHERE pronamespace = quote_ident(current_schema())::regnamespace
		  AND obj_description(oid, 'pg_proc') = 'part of idem_inbox, portable edition');
BEGIN
	IF routines IS NULL THEN
		RAISE undefined_object USING
			MESSAGE = format('schema "%s" does not hold the portable edition of idem_inbox', current_schema()),
			HINT = 'Put its schema first in search_path.';
	END IF;
	EXECUTE 'DROP ROUTINE ' || routines;
	DROP VIEW idem_inbox, idem_attention, idem_streams, idem_dead_letters;
	DROP TABLE idem_consumer, idem_record, idem_stream, idem_quarantine, idem_resolution,
		idem_outbox, idem_unfinished, idem_setting, idem_sweep;
	DROP TYPE idem_outcome, idem_omitted, _idem_counts;
END
$$;
