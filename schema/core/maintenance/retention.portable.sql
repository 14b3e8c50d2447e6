---- Storing and reporting the retention

CREATE OR REPLACE FUNCTION @schema@.idem_set_retention(retention interval)
RETURNS void LANGUAGE plpgsql @definer@ AS $$
#variable_conflict use_variable
DECLARE
	previous CONSTANT interval := @schema@._idem_check_new_retention(retention);
BEGIN
	UPDATE @schema@.idem_setting SET retention = retention WHERE only_row;
	IF NOT FOUND THEN
		PERFORM @schema@._idem_check_not_rewritten('{idem_setting}'::name[]);
		INSERT INTO @schema@.idem_setting (retention) VALUES (retention);
	END IF;
	PERFORM @schema@._idem_log_shortening(previous);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_get_retention(consumer text) RETURNS interval
LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN greatest((@schema@._idem_settings()).retention, (@schema@._idem_get_consumer(consumer)).retention);
END $$;
