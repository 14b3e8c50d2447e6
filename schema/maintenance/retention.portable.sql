---- Storing and reporting the retention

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

CREATE OR REPLACE FUNCTION @schema@.idem_get_retention(consumer text) RETURNS interval
LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN greatest((@schema@._idem_settings()).retention, (@schema@._idem_get_consumer(consumer)).retention);
END $$;
