---- What this edition provides for Citus; see citus.shared.sql

CREATE OR REPLACE FUNCTION @schema@._idem_citus_trigger() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
BEGIN
	PERFORM @schema@._idem_join_citus();
	RETURN NULL;
END $$;

-- Whatever claims or completes a message writes to one of these tables.
CREATE OR REPLACE FUNCTION @schema@._idem_prepare_for_citus() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	relation regclass;
BEGIN
	FOREACH relation IN ARRAY ARRAY['@schema@.idem_record', '@schema@.idem_stream']::regclass[] LOOP
		CONTINUE WHEN EXISTS (
			SELECT FROM pg_trigger
			WHERE tgrelid = relation AND tgname = 'idem_join_citus' AND tgenabled IN ('O', 'A'));
		EXECUTE format('CREATE OR REPLACE TRIGGER idem_join_citus
			BEFORE INSERT OR UPDATE OR DELETE ON %s
			EXECUTE FUNCTION @schema@._idem_citus_trigger()', relation);
	END LOOP;
END $$;

-- Citus miscounts the rows of INSERT ... ON CONFLICT, so a claim must notice if it manages
-- the table.  Called with a constant, this costs nothing: the planner evaluates it, and
-- PostgreSQL makes a new plan whenever that table changes.
CREATE OR REPLACE FUNCTION @schema@._idem_is_distributed(relation regclass) RETURNS bool
LANGUAGE plpgsql IMMUTABLE @settings@ AS $$
BEGIN
	RETURN @schema@._idem_is_citus_table(relation);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_refuse_distributed() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	RAISE object_not_in_prerequisite_state USING
		MESSAGE = 'the tables of the inbox must not be managed by Citus',
		HINT = 'Run the commands that idem_health() shows, then call idem_use_citus().';
END $$;

-- Raises an error that has a remedy on a cluster that is not set up, and on a worker, to which
-- Citus copies the functions but not the tables.  Elsewhere the planner replaces it with false.
CREATE OR REPLACE FUNCTION @schema@._idem_citus_forbids_claims() RETURNS bool
LANGUAGE plpgsql IMMUTABLE @settings@ AS $$
BEGIN
	IF @schema@._idem_has_citus() THEN
		IF to_regclass('@schema@.idem_record') IS NULL THEN
			PERFORM @schema@._idem_require_coordinator();
		END IF;
		PERFORM @schema@._idem_require_citus_setup();
	END IF;
	RETURN false;
END $$;
