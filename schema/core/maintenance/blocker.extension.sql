--
-- This edition's part of blocker.shared.sql
--
-- For _idem_blocker().  A step locks the row of idem_ring, and waits for no row of the history.
CREATE FUNCTION idem_inbox_private._idem_blocking_locks()
	RETURNS TABLE (tables text, weakest_mode text, is_certain bool) LANGUAGE sql IMMUTABLE
AS $$
	VALUES ('^idem_ring$', 'RowShareLock', true),
		   ('^idem_(record|history|manifest|generation|kept)', 'ShareLock', true),
		   ('^idem_consumer$', 'AccessExclusiveLock', true),
		   ('^idem_history', 'RowShareLock', false)
$$;
