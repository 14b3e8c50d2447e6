---- This edition's part of test_helpers.shared.sql

CREATE OR REPLACE FUNCTION @schema@._idem_reset_state() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('@ledger@', '', true), set_config('@ledger@_keys', '', true);
END $$;

-- The next call of idem_maintain() starts a sweep.
CREATE OR REPLACE FUNCTION @schema@._idem_age_state(age interval) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	DELETE FROM @schema@.idem_sweep WHERE only_row;
END $$;
