---- Retention

-- Deletes what has expired in the next 256 blocks of each table.  A sweep starts
-- ten times per retention period, which spares every claim an index on time.
CREATE OR REPLACE FUNCTION @schema@.idem_maintain()
RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms' SET enable_seqscan = off SET jit = off AS $$
DECLARE
	keep interval;
	sweep @schema@.idem_sweep;
	low tid;
	high tid;
BEGIN
	PERFORM @schema@._idem_check_writable('idem_maintain');
	LOCK @schema@.idem_sweep IN EXCLUSIVE MODE NOWAIT;
	keep := (@schema@._idem_settings()).retention;
	SELECT * INTO sweep FROM @schema@.idem_sweep;
	IF NOT FOUND OR sweep.next_block >= sweep.end_block THEN
		IF now() - sweep.started_at BETWEEN '0' AND keep / 10 THEN
			RETURN 'nothing';
		END IF;
		sweep := ROW(true, now(), 0, greatest(pg_relation_size('@schema@.idem_record'),
			pg_relation_size('@schema@.idem_quarantine'), pg_relation_size('@schema@.idem_resolution'))
			/ current_setting('block_size')::int);
	END IF;
	low := format('(%s,0)', sweep.next_block);
	sweep.next_block := sweep.next_block + 256;
	high := format('(%s,0)', sweep.next_block);

	DELETE FROM @schema@.idem_record WHERE ctid = ANY (ARRAY(
		SELECT r.ctid FROM @schema@.idem_record r LEFT JOIN @schema@.idem_consumer c USING (consumer_id)
		WHERE r.ctid >= low AND r.ctid < high AND r.completed_at IS NOT NULL
		  AND now() - greatest(r.written_at, r.received_at, nullif(r.completed_at, 'infinity'))
			  > greatest(keep, c.retention) + CASE WHEN c.renew THEN keep ELSE '0' END
		FOR UPDATE OF r SKIP LOCKED));
	DELETE FROM @schema@.idem_quarantine WHERE ctid = ANY (ARRAY(
		SELECT ctid FROM @schema@.idem_quarantine
		WHERE ctid >= low AND ctid < high AND now() - last_at > 2 * keep FOR UPDATE SKIP LOCKED));
	DELETE FROM @schema@.idem_resolution WHERE ctid >= low AND ctid < high AND now() - resolved_at > 2 * keep;

	DELETE FROM @schema@.idem_sweep WHERE only_row;
	INSERT INTO @schema@.idem_sweep VALUES (sweep.*);
	RETURN 'expired';
EXCEPTION WHEN lock_not_available THEN
	RETURN 'waiting';
END $$;
