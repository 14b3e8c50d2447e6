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

-- Checks the argument of idem_set_retention(), and returns the retention that is in force until then.
CREATE OR REPLACE FUNCTION @private@._idem_check_new_retention(retention interval) RETURNS interval
LANGUAGE plpgsql AS $$
DECLARE
	minimum interval;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''. In a test, make records older with idem_age().';
	END IF;

	PERFORM @private@._idem_require_acl('idem_set_retention'), @private@._idem_check_writable('idem_set_retention');
	minimum := @private@._idem_lock_min_retention();
	IF retention < minimum THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('a retention of %s is below the minimum of %s', retention, minimum),
			DETAIL = 'Maintenance would remove older records, and those messages would be processed again if they are redelivered.',
			HINT = @private@._idem_lowering_hint(retention);
	END IF;
	RETURN @private@._idem_retention();
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_log_shortening(previous interval) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	IF @private@._idem_retention() < previous THEN
		RAISE LOG 'idem_set_retention() shortens the retention from % to %', previous, @private@._idem_retention()
		USING DETAIL = format('Older records of database "%s" will be deleted.', current_database());
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_min_retention(retention interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	previous interval;
BEGIN
	PERFORM @private@._idem_require_own_code();
	IF retention NOT BETWEEN '1 hour' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'the minimum retention must be between 1 hour and 68 years',
			DETAIL = format('The argument is %s.', retention),
			HINT = 'Write the unit in full, as in ''30 days''.';
	END IF;

	PERFORM @private@._idem_require_acl('idem_set_min_retention'), @private@._idem_check_writable('idem_set_min_retention');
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
		RAISE WARNING 'the minimum of % is removed, and the retention is now %', previous, @private@._idem_retention()
		USING DETAIL = 'Maintenance removes older records.',
			  HINT = 'To keep a minimum, call idem_set_min_retention() again in the same transaction.';
	END IF;
END $$;
