--
-- For the test suites of applications.  extconfig lists the extension's tables;
-- all but three of them hold data about messages.
--
CREATE FUNCTION idem_reset() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	member regclass;
BEGIN
	-- This keeps maintenance from moving records between the tables.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);

	-- TRUNCATE would wait for every idle transaction that has read the inbox.
	FOR member IN
		SELECT c.oid FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
		WHERE e.extname = 'idem_inbox' AND c.relkind = 'r'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
	LOOP
		EXECUTE format('DELETE FROM %s', member);
	END LOOP;
	EXECUTE format('SELECT %s.idem_stats_reset(NULL::text)', home);
END
$$;
COMMENT ON FUNCTION idem_reset() IS
'for tests: deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
REVOKE ALL ON FUNCTION idem_reset() FROM PUBLIC;

CREATE FUNCTION idem_age(age interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	command text;
BEGIN
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;

	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	age := make_interval(secs => extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400);

	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			due_in = CASE WHEN packing_table IS NULL THEN due_in ELSE due_in - $1 END,
			turned_at = ARRAY(SELECT t - $1 FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])$q$, home)
	USING age;

	FOR command IN
		SELECT format('UPDATE %s SET %s', c.oid::regclass,
					  string_agg(format('%1$I = %1$I - $1', a.attname), ', '))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig)
			 JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
		  AND a.atttypid = 'timestamptz'::regtype AND a.attgenerated = ''
		GROUP BY c.oid
	LOOP
		EXECUTE command USING age;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_age(interval) IS
'for tests: makes everything stored that much older, leases included; idem_maintain() then expires what is due';
REVOKE ALL ON FUNCTION idem_age(interval) FROM PUBLIC;
