---- This edition's part of min_retention.shared.sql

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

CREATE OR REPLACE FUNCTION @schema@._idem_retention() RETURNS interval LANGUAGE plpgsql AS $$
BEGIN
	RETURN (@schema@._idem_settings()).retention;
END $$;
