---- Maintenance

-- The subscription that fills the inbox.  Its publisher expires the records.
-- A copy made with TEMPLATE has the original's pg_subscription_rel.
CREATE OR REPLACE FUNCTION @schema@._idem_subscription() RETURNS name LANGUAGE sql STABLE
RETURN (SELECT min(s.subname::text) FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
		WHERE r.srrelid = '@schema@.idem_record'::regclass
		  AND s.subdbid = (SELECT oid FROM pg_database WHERE datname = current_database()));

-- Deletes what has expired in the next 256 blocks of each table.  A sweep starts
-- ten times per retention period, which spares every claim an index on time.
--
-- A sweep deletes only what had expired when the one before it started.  So a clock
-- that jumps ahead, or an outage, expires nothing early for a tenth of the retention.
CREATE OR REPLACE FUNCTION @schema@.idem_maintain()
RETURNS text LANGUAGE plpgsql @definer@ SET lock_timeout = '100ms' AS $$
DECLARE
	keep interval;
	sweep @schema@.idem_sweep;
	low tid;
	high tid;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_maintain');
	LOCK @schema@.idem_sweep IN EXCLUSIVE MODE NOWAIT;
	-- Without a stored retention, the default could expire records too early.
	keep := (SELECT max(retention) FROM @schema@.idem_setting);
	IF keep IS NULL OR @schema@._idem_subscription() IS NOT NULL THEN
		RETURN 'waiting';
	END IF;
	SELECT * INTO sweep FROM @schema@.idem_sweep ORDER BY started_at LIMIT 1;
	IF NOT FOUND OR sweep.next_block >= sweep.end_block THEN
		IF now() - sweep.started_at BETWEEN '0' AND keep / 10 THEN
			RETURN 'nothing';
		END IF;
		sweep := ROW(true, now(), 0, greatest(pg_relation_size('@schema@.idem_record'), pg_relation_size('@schema@.idem_letter'),
			pg_relation_size('@schema@.idem_quarantine'), pg_relation_size('@schema@.idem_resolution'))
			/ current_setting('block_size')::int, sweep.started_at);
	END IF;
	sweep.as_of := least(sweep.as_of, now());
	IF @schema@._idem_protect_older_letters() THEN
		RETURN 'expired';
	END IF;
	low := format('(%s,0)', sweep.next_block);
	sweep.next_block := sweep.next_block + 256;
	high := format('(%s,0)', sweep.next_block);

	DELETE FROM @schema@.idem_record WHERE ctid = ANY (ARRAY(
		SELECT r.ctid FROM @schema@.idem_record r LEFT JOIN @schema@.idem_consumer c USING (consumer_id)
		WHERE r.ctid >= low AND r.ctid < high AND r.completed_at IS NOT NULL
		  AND r.lease_until IS DISTINCT FROM 'infinity'		-- an open dead letter
		  AND sweep.as_of - greatest(r.written_at, r.received_at, nullif(r.completed_at, 'infinity'))
			  > greatest(keep, c.retention) + CASE WHEN c.renew THEN keep ELSE '0' END
		FOR UPDATE OF r SKIP LOCKED));
	-- A record without a consumer was taken for that of an unregistered one.
	PERFORM @schema@._idem_check_not_rewritten('{idem_consumer}'::name[]);
	DELETE FROM @schema@.idem_quarantine WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM @schema@.idem_quarantine
		WHERE ctid >= low AND ctid < high AND sweep.as_of - dismissed_at > 2 * keep FOR UPDATE SKIP LOCKED));
	DELETE FROM @schema@.idem_letter WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM @schema@.idem_letter
		WHERE ctid >= low AND ctid < high AND sweep.as_of - settled_at > 2 * keep FOR UPDATE SKIP LOCKED));
	DELETE FROM @schema@.idem_resolution WHERE ctid >= low AND ctid < high AND sweep.as_of - resolved_at > 2 * keep;

	DELETE FROM @schema@.idem_sweep WHERE only_row;
	INSERT INTO @schema@.idem_sweep VALUES (sweep.*);
	RETURN 'expired';
EXCEPTION WHEN lock_not_available THEN
	RETURN 'waiting';
END $$;

-- This edition keeps every record in one table, so there is never anything to pack.
CREATE OR REPLACE FUNCTION @schema@.idem_pack() RETURNS bigint LANGUAGE sql RETURN 0;
