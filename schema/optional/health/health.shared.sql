---- idem_health()
--
-- It returns one row per check, even if the inbox is locked or too damaged for some of them
-- to run.  A check is a function that returns a row for each finding: idem_health_NAME() in
-- the extension, where it needs the caller's privileges, and _idem_health_NAME() in the
-- portable edition, which makes this function SECURITY DEFINER.

CREATE OR REPLACE FUNCTION @schema@.idem_health()
RETURNS TABLE ("check" text, status text, detail text, hint text)
LANGUAGE plpgsql ROWS 10
SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' SET jit = off AS $$
DECLARE
	edition CONSTANT text := '@edition@';
	home regnamespace := @home@;
	only_in text;
	no_finding text;
	check_call text;
	is_refused bool;
BEGIN
	FOR "check", only_in, no_finding IN VALUES
		('maintenance', NULL, 'Maintenance is up to date.'),
		('retention', NULL, NULL),
		('indexes', NULL, 'All indexes are present and valid.'),
		('triggers', NULL, 'All triggers are present and enabled.'),
		('ring', 'extension', 'No restore is incomplete or in conflict.'),
		('version', 'extension', NULL),
		('publications', NULL, 'No publication contains only part of the inbox.'),
		('privileges', NULL, 'Only the owner, superusers and members of pg_write_all_data may write to the tables.'),
		('casts', 'extension', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'extension', 'All tables and sequences are logged.'),
		('persistence', 'portable', 'All tables are logged.'),
		('retries', NULL, NULL),
		('citus', NULL, 'Citus has no nodes.')
	LOOP
		CONTINUE WHEN only_in <> edition;
		CONTINUE WHEN "check" = 'citus' AND to_regclass('pg_catalog.pg_dist_partition') IS NULL;
		check_call := format('%s.%sidem_health_%s()', home, CASE edition WHEN 'portable' THEN '_' END, "check");
		-- Grants made for an older version lack these functions.
		CONTINUE WHEN edition = 'extension' AND "check" IN ('retries', 'citus') AND
			NOT has_function_privilege(check_call, 'EXECUTE');
		BEGIN
			EXECUTE format($query$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning' ELSE 'ok' END,
					   coalesce(string_agg(detail, chr(10) ORDER BY status, detail), %L),
					   string_agg(hint, chr(10) ORDER BY status, detail)
				FROM %s$query$, no_finding, check_call)
			INTO status, detail, hint;
		EXCEPTION
			WHEN serialization_failure THEN
				RAISE;		-- the caller has to repeat its transaction
			WHEN lock_not_available OR deadlock_detected THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				-- Another role's object makes the checks fail that would use it.
				is_refused := false;
				IF edition = 'extension' AND SQLSTATE = '42501' THEN
					IF has_function_privilege(home || '.idem_health_triggers()', 'EXECUTE') THEN
						EXECUTE format('SELECT bool_or(status = ''error'') FROM %s.idem_health_triggers()', home) INTO is_refused;
					END IF;
					IF is_refused IS NOT TRUE THEN
						RAISE insufficient_privilege USING MESSAGE = SQLERRM,
							HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
					END IF;
				END IF;
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := CASE WHEN is_refused THEN '-- Follow the hint of the check "triggers".'
						ELSE format('SELECT * FROM %s; -- shows the full error', check_call) END;
		END;
		RETURN NEXT;
	END LOOP;
END $$;
