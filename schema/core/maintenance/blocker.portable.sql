---- This edition's part of blocker.shared.sql

-- For _idem_blocker().  A running idem_maintain() has an ExclusiveLock on idem_sweep.
CREATE OR REPLACE FUNCTION @schema@._idem_blocking_locks()
RETURNS TABLE (tables text, weakest_mode text, is_certain bool) LANGUAGE sql AS $$
	VALUES ('^idem_(record|quarantine|letter|resolution)', 'ShareLock', true),
		   ('^idem_(sweep|setting|consumer)', 'AccessExclusiveLock', true),
		   ('^idem_sweep', 'RowShareLock', false)
$$;
