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
