---- For users' test suites

CREATE OR REPLACE FUNCTION @schema@.idem_reset() RETURNS void LANGUAGE plpgsql @definer@ AS $$
DECLARE
	relation regclass;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_reset');
	FOREACH relation IN ARRAY @schema@._idem_tables() LOOP
		CONTINUE WHEN relation IN ('@schema@.idem_consumer'::regclass, '@schema@.idem_setting'::regclass);
		EXECUTE format('DELETE FROM %s WHERE true', relation);		-- some services require a WHERE clause
	END LOOP;
	PERFORM set_config('@ledger@', '', true), set_config('@ledger@_keys', '', true);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_age(age interval) RETURNS void LANGUAGE plpgsql @definer@ AS $$
DECLARE
	seconds numeric;
	statement text;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_age');
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;
	seconds := extract(epoch FROM @schema@._idem_deadline('age', age, now()) - now());
	DELETE FROM @schema@.idem_sweep WHERE only_row;
	FOR statement IN
		SELECT format('UPDATE %s SET %s WHERE true', attrelid::regclass,
					  string_agg(format('%1$I = %1$I - interval ''%2$s seconds''', attname, seconds), ', '))
		FROM pg_attribute
		WHERE attrelid = ANY (@schema@._idem_tables()) AND attrelid <> '@schema@.idem_consumer'::regclass
		  AND atttypid = 'timestamptz'::regtype
		GROUP BY attrelid
	LOOP
		EXECUTE statement;
	END LOOP;
END $$;
