---- Settings

-- In 1.1 these tables had a key, which rejected the row of a restore or a subscription.
DO $$
DECLARE
	k record;
BEGIN
	FOR k IN SELECT conrelid::regclass, conname FROM pg_constraint
			 WHERE contype = 'p' AND conrelid IN ('@schema@.idem_setting'::regclass, '@schema@.idem_sweep'::regclass) LOOP
		EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I, REPLICA IDENTITY FULL', k.conrelid, k.conname);
	END LOOP;
END $$;

-- Version 1.6 added this; see _idem_switch_guard().
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute
				   WHERE attrelid = '@schema@.idem_setting'::regclass AND attname = 'require_finish') THEN
		ALTER TABLE @schema@.idem_setting ADD require_finish bool NOT NULL DEFAULT false;
	END IF;
END $$;

-- Version 1.14 added this.
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute
				   WHERE attrelid = '@schema@.idem_setting'::regclass AND attname = 'min_retention') THEN
		ALTER TABLE @schema@.idem_setting ADD min_retention interval
			CONSTRAINT idem_setting_min_retention_check CHECK (retention >= min_retention);
	END IF;
END $$;

COMMENT ON TABLE @schema@.idem_resolution IS 'audit log of operators'' decisions';
COMMENT ON TABLE @schema@.idem_setting IS
	'settings of the inbox; change them with UPDATE. Of several rows, the one with the longest retention applies';

CREATE OR REPLACE FUNCTION @schema@._idem_settings() RETURNS @schema@.idem_setting
LANGUAGE plpgsql AS $$
DECLARE
	s @schema@.idem_setting;
BEGIN
	SELECT * INTO s FROM @schema@.idem_setting ORDER BY retention DESC, ctid DESC LIMIT 1;
	IF NOT FOUND THEN
		PERFORM @schema@._idem_check_not_rewritten('{idem_setting}'::name[]);
		s := ROW(true, '14 days', '5 minutes', '1 hour', 8192, true, NULL, false, NULL);		-- the columns' defaults
	END IF;
	RETURN s;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_retention(retention interval)
RETURNS void LANGUAGE plpgsql @definer@ AS $$
#variable_conflict use_variable
DECLARE
	previous interval := (SELECT max(s.retention) FROM @schema@.idem_setting s);
BEGIN
	PERFORM @schema@._idem_check_new_retention(retention);
	-- This edition's maintenance does not remember what it has applied.
	IF retention < previous THEN
		RAISE LOG 'idem_set_retention() shortens the retention from % to %', previous, retention
		USING DETAIL = format('Older records of database "%s" will be deleted.', current_database());
	END IF;
	UPDATE @schema@.idem_setting SET retention = retention WHERE only_row;
	IF NOT FOUND THEN
		PERFORM @schema@._idem_check_not_rewritten('{idem_setting}'::name[]);
		-- A dump of the schema has the guard's triggers, which a row of defaults would drop.
		INSERT INTO @schema@.idem_setting (retention, require_finish)
		VALUES (retention, EXISTS (SELECT FROM pg_trigger
								   WHERE tgrelid = '@schema@.idem_record'::regclass
									 AND tgname = 'idem_require_finish' AND tgenabled <> 'D'));
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_lock_min_retention() RETURNS interval LANGUAGE plpgsql AS $$
DECLARE
	minimum interval := (SELECT max(min_retention) FROM (SELECT min_retention FROM @schema@.idem_setting FOR UPDATE) s);
BEGIN
	PERFORM @schema@._idem_check_not_rewritten('{idem_setting}'::name[]);
	RETURN minimum;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_store_min_retention(minimum interval) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF minimum IS NULL THEN
		UPDATE @schema@.idem_setting SET min_retention = NULL WHERE min_retention IS NOT NULL;
		RETURN;
	END IF;

	-- A database that was built from a schema dump has no row, and nothing expires there.
	IF NOT EXISTS (SELECT FROM @schema@.idem_setting) THEN
		IF EXISTS (SELECT FROM @schema@.idem_record) THEN
			RAISE object_not_in_prerequisite_state USING MESSAGE = 'the table idem_setting is empty',
				DETAIL = 'The retention of the existing records is unknown, and could be longer than this minimum.',
				HINT = 'Call idem_set_retention() first.';
		END IF;
		PERFORM @schema@.idem_set_retention((@schema@._idem_settings()).retention);
	END IF;
	-- If another row were lengthened too, its other settings could take over.
	UPDATE @schema@.idem_setting SET retention = greatest(retention, minimum), min_retention = minimum
	WHERE ctid = (SELECT ctid FROM @schema@.idem_setting ORDER BY retention DESC, ctid DESC LIMIT 1);
END $$;

-- Every session has the same retention, so there is no caveat.
CREATE OR REPLACE FUNCTION @schema@._idem_describe_retention(OUT description text, OUT caveat text)
LANGUAGE plpgsql AS $$
BEGIN
	description := (@schema@._idem_settings()).retention;
END $$;
