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

-- Version 1.6 added this.  Until 2.0 its default was false, which therefore was nobody's choice.
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
				   WHERE attrelid = '@schema@.idem_setting'::regclass AND attname = 'require_finish'
					 AND pg_get_expr(adbin, adrelid) = 'true') THEN
		DROP TRIGGER IF EXISTS idem_switch_guard ON @schema@.idem_setting;
		ALTER TABLE @schema@.idem_setting ADD IF NOT EXISTS require_finish bool NOT NULL DEFAULT true;
		ALTER TABLE @schema@.idem_setting ALTER require_finish SET DEFAULT true;
		-- A subscriber gets this from its publisher, whose later changes would not find a row that differs.
		UPDATE @schema@.idem_setting SET require_finish = true
		WHERE NOT require_finish AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = '@schema@.idem_setting'::regclass);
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

-- Version 2.0 added this; see idem_maintain().
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '@schema@.idem_sweep'::regclass AND attname = 'as_of') THEN
		ALTER TABLE @schema@.idem_sweep ADD as_of timestamptz;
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
		s := ROW(true, '14 days', '5 minutes', '1 hour', 8192, true, NULL, true, NULL, NULL);		-- the columns' defaults
	END IF;
	RETURN s;
END $$;
