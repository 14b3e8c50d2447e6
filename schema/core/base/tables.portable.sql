---- The list of the tables, for the shared SQL

-- The tables that this file creates.
CREATE OR REPLACE FUNCTION @schema@._idem_tables() RETURNS regclass[] LANGUAGE sql STABLE
RETURN ARRAY(SELECT oid::regclass FROM pg_class
			 WHERE relnamespace = '@schema@'::regnamespace AND relname = ANY ('@tables@') ORDER BY relname);

-- The functions run as their owner, who needs every table.
CREATE OR REPLACE FUNCTION @schema@._idem_require_usable() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	relation regclass;
BEGIN
	FOREACH relation IN ARRAY @schema@._idem_tables() LOOP
		IF NOT (has_table_privilege(relation, 'SELECT') AND has_table_privilege(relation, 'INSERT') AND
				has_table_privilege(relation, 'UPDATE') AND has_table_privilege(relation, 'DELETE')) THEN
			RAISE insufficient_privilege USING
				MESSAGE = format('role %I lacks privileges on table %s', current_user, relation),
				HINT = 'Give the table back to that role, with all privileges.';
		END IF;
	END LOOP;
END $$;

-- Only the extension can refuse other roles' code.  Here each claim would have to search for it.
CREATE OR REPLACE FUNCTION @schema@._idem_require_own_code() RETURNS void LANGUAGE sql AS '';
