---- Importing the ids of processed messages

CREATE OR REPLACE FUNCTION @schema@.idem_import(
	message_id anycompatible, consumer text, received_at timestamptz DEFAULT NULL, fingerprint bytea DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	IF NOT isfinite(received_at) THEN
		RAISE datetime_field_overflow USING MESSAGE = 'received_at must be finite',
			HINT = 'Pass NULL if it is unknown.';
	END IF;
	RETURN (@schema@._idem_decide(@schema@._idem_get_consumer(consumer, 'idem_import'), @id@,
		@schema@._idem_check_fingerprint(fingerprint), 'import', received => received_at)).outcome = 'claimed';
END $$;
