---- For users' test suites
--
-- Each edition adjusts its own state in _idem_reset_state() and _idem_age_state().

-- The tables that hold data about messages.
CREATE OR REPLACE FUNCTION @private@._idem_message_tables() RETURNS SETOF regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT oid::regclass FROM pg_class
	WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
	  AND relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest', 'idem_setting');
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_reset() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	relation regclass;
BEGIN
	PERFORM @private@._idem_check_writable('idem_reset');
	PERFORM @private@._idem_reset_state();
	-- TRUNCATE would wait for every idle transaction that has read the inbox.  Some
	-- services refuse a DELETE or UPDATE without a WHERE clause.
	FOR relation IN SELECT * FROM @private@._idem_message_tables() LOOP
		EXECUTE format('DELETE FROM %s WHERE true', relation);
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_age(age interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seconds numeric;
	command text;
BEGIN
	PERFORM @private@._idem_check_writable('idem_age');
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;
	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	seconds := extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400;

	PERFORM @private@._idem_age_state(make_interval(secs => seconds));
	FOR command IN
		SELECT format('UPDATE %s SET %s WHERE true', relation,
					  string_agg(format('%1$I = %1$I - interval ''%2$s seconds''', attname, seconds), ', '))
		FROM @private@._idem_message_tables() relation JOIN pg_attribute ON attrelid = relation
		WHERE atttypid = 'timestamptz'::regtype AND attgenerated = ''
		GROUP BY relation
	LOOP
		EXECUTE command;
	END LOOP;
END $$;
