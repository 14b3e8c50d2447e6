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

-- Checks the argument of idem_set_retention(), and returns the minimum.
CREATE OR REPLACE FUNCTION @private@._idem_check_new_retention(retention interval) RETURNS interval
LANGUAGE plpgsql AS $$
DECLARE
	units CONSTANT text := 'A number without a unit means seconds, and "M" means minutes.';
	minimum interval;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 second' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 second and 68 years';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_retention');
	minimum := @private@._idem_lock_min_retention();
	IF retention < minimum THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('a retention of %s is below the minimum of %s', retention, minimum),
			DETAIL = 'Maintenance would remove older records, and those messages would be processed again if they are redelivered.',
			HINT = CASE WHEN retention < '1 hour' THEN units || ' Write the unit in full, as in ''30 days''.'
						ELSE @private@._idem_lowering_hint(retention) END;
	ELSIF retention < '1 hour' THEN
		RAISE WARNING 'a retention of % is under an hour', retention
		USING DETAIL = 'Maintenance will remove older records, and those messages are processed again if they are redelivered.',
			  HINT = units || ' If that is not intended, set the retention again now, as in idem_set_retention(''30 days'').';
	END IF;
	RETURN minimum;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_min_retention(retention interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous interval;
	remaining record;
BEGIN
	IF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the minimum retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''.';
	END IF;

	PERFORM @private@._idem_check_writable('idem_set_min_retention');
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
		remaining := @private@._idem_describe_retention();
		RAISE WARNING 'the minimum of % is removed, and the retention is now %', previous, remaining.description
		USING DETAIL = concat_ws(' ', 'Maintenance removes older records.', remaining.caveat),
			  HINT = 'To keep a minimum, call idem_set_min_retention() again in the same transaction.';
	END IF;
END $$;
