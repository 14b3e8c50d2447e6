---- For users' test suites
--
-- Each edition adjusts its own state in _idem_reset_state() and _idem_age_state().

-- The tables that hold data about messages, in the order in which a retry locks their rows.
CREATE OR REPLACE FUNCTION @private@._idem_message_tables() RETURNS SETOF regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY SELECT oid::regclass FROM pg_class
	WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
	  AND relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest', 'idem_setting')
	ORDER BY array_position('{idem_record, idem_letter}', relname) NULLS LAST, oid;
END $$;

-- Runs commands that change whole tables.  No order suits every running consumer, so they
-- start again after a deadlock.  That cannot help if the caller's own locks are the cause.
CREATE OR REPLACE FUNCTION @private@._idem_change_tables(commands text[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	command text;
BEGIN
	FOR tries_left IN REVERSE 4 .. 0 LOOP
		BEGIN
			FOREACH command IN ARRAY commands LOOP
				EXECUTE command;
			END LOOP;
			RETURN;
		EXCEPTION WHEN deadlock_detected THEN
			IF tries_left = 0 THEN
				RAISE;
			END IF;
			PERFORM pg_sleep(0.5);	-- lets the other transaction take the released rows
		END;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_reset() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_require_acl('idem_reset'), @private@._idem_check_writable('idem_reset');
	PERFORM @private@._idem_reset_state();
	-- TRUNCATE would wait for every idle transaction that has read the inbox.  Some
	-- services refuse a DELETE or UPDATE without a WHERE clause.
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('DELETE FROM %s WHERE true', relation) FROM @private@._idem_message_tables() relation));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_age(age interval) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seconds numeric;
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_require_acl('idem_age'), @private@._idem_check_writable('idem_age');
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;
	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	seconds := extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400;

	PERFORM @private@._idem_age_state(make_interval(secs => seconds));
	PERFORM @private@._idem_change_tables(ARRAY(
		SELECT format('UPDATE %s SET %s WHERE true', relation,
					  string_agg(format('%1$I = %1$I - interval ''%2$s seconds''', attname, seconds), ', '))
		FROM @private@._idem_message_tables() WITH ORDINALITY t(relation, place)
			 JOIN pg_attribute ON attrelid = relation
		WHERE atttypid = 'timestamptz'::regtype AND attgenerated = ''
		GROUP BY relation, place ORDER BY place) ||
		format('UPDATE %s.idem_consumer SET created_at = created_at - interval ''%s seconds'' WHERE true',
			   @home@::regnamespace, seconds));
END $$;
