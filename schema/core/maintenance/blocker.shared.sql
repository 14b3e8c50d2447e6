---- Who keeps maintenance from taking a step
--
-- It reads only the server's lock table, so it also answers while the inbox is locked.  Row
-- locks are not listed there, but their holder also has a weak lock on the table.  Each edition
-- says in _idem_blocking_locks() which locks matter, by the names of their weakest modes.
--
-- All columns are NULL if there is nobody.  If is_certain is false, the lock is also held by
-- those who block nothing, so it only explains why maintenance is known to be late.

CREATE OR REPLACE FUNCTION @private@._idem_blocker(
	OUT name text, OUT description text, OUT remedy text, OUT is_certain bool)
LANGUAGE plpgsql AS $$
DECLARE
	modes CONSTANT text[] := '{AccessShareLock, RowShareLock, RowExclusiveLock, ShareUpdateExclusiveLock,
							   ShareLock, ShareRowExclusiveLock, ExclusiveLock, AccessExclusiveLock}';
	blocker record;
BEGIN
	WITH lock AS MATERIALIZED (
		SELECT * FROM pg_locks WHERE pid IS DISTINCT FROM pg_backend_pid()
	), obstacle AS (
		SELECT c.oid, b.weakest_mode, b.is_certain
		FROM @private@._idem_blocking_locks() b JOIN pg_class c ON c.relname ~ b.tables
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), with_keys AS (
		SELECT * FROM obstacle
		UNION ALL
		SELECT i.indexrelid, 'AccessExclusiveLock', true
		FROM obstacle o JOIN pg_index i ON i.indrelid = o.oid AND i.indisunique AND i.indisvalid
	)
	SELECT l.pid, p.gid, l.granted, l.mode, l.relation::regclass, a.application_name, o.is_certain INTO blocker
	FROM lock l
		 JOIN with_keys o ON o.oid = l.relation AND array_position(modes, l.mode) >= array_position(modes, o.weakest_mode)
		 JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
		 LEFT JOIN pg_stat_activity a ON a.pid = l.pid
		 LEFT JOIN (lock own_id JOIN pg_prepared_xacts p ON p.transaction = own_id.transactionid)
		   ON l.pid IS NULL AND own_id.virtualtransaction = l.virtualtransaction
	-- The worker keeps no lock for long.  Nor does autovacuum, which has no role, unless it is stuck.
	WHERE p.gid IS NOT NULL OR
		  (a.usesysid IS NOT NULL OR a.wait_event_type = 'Lock') AND a.backend_type IS DISTINCT FROM 'idem_inbox worker'
	ORDER BY o.is_certain DESC, l.granted DESC, coalesce(a.xact_start, p.prepared), l.pid, array_position(modes, l.mode) DESC
	LIMIT 1;
	IF NOT FOUND THEN
		RETURN;
	END IF;

	is_certain := blocker.is_certain;
	IF blocker.gid IS NOT NULL THEN
		name := format('lock held by prepared transaction %L', blocker.gid);
		description := format('Prepared transaction %L holds %s on %s.', blocker.gid, blocker.mode, blocker.relation);
		remedy := format('ROLLBACK PREPARED %L; -- or COMMIT PREPARED, as its coordinator decided', blocker.gid);
	ELSE
		name := format('lock %s by pid %s', CASE WHEN blocker.granted THEN 'held' ELSE 'awaited' END, blocker.pid);
		description := format('The session with pid %s%s %s %s on %s.', blocker.pid,
							  ' (' || nullif(blocker.application_name, '') || ')',
							  CASE WHEN blocker.granted THEN 'holds' ELSE 'waits for' END, blocker.mode, blocker.relation);
		remedy := format('SELECT pg_terminate_backend(%s, 60000); -- rolls back that session''s transaction', blocker.pid);
	END IF;
END $$;
