---- Removing a consumer

-- Waits until no transaction writes to the inbox, and keeps new ones out; each locks
-- idem_record before it reads its consumer.  Readers such as pg_dump do not count.
-- Claims queue behind the request, so it is withdrawn for four fifths of the time.
CREATE OR REPLACE FUNCTION @schema@._idem_wait_for_writers() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	timeout text := current_setting('lock_timeout');
	deadline timestamptz := clock_timestamp() + nullif(timeout, '0')::interval;
	wait interval := '1.25 s';		-- autovacuum yields after deadlock_timeout
BEGIN
	LOOP
		BEGIN
			PERFORM @schema@._idem_wait_until(least(deadline, clock_timestamp() + wait));
			LOCK @schema@.idem_record IN SHARE ROW EXCLUSIVE MODE;
			PERFORM set_config('lock_timeout', timeout, true);
			RETURN;
		EXCEPTION WHEN lock_not_available THEN
			IF clock_timestamp() + 4 * wait >= deadline THEN
				RAISE;
			END IF;
		END;
		PERFORM pg_sleep_for(4 * wait);
		wait := least(2 * wait, '10 s');
	END LOOP;
END $$;

-- The consumer's records leave the views at once; idem_maintain() deletes them.
CREATE OR REPLACE PROCEDURE @schema@.idem_unregister(consumer text, unfinished bool DEFAULT false)
LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer);
BEGIN
	PERFORM @schema@._idem_check_writable('idem_unregister');
	IF c.consumer_id IS NULL THEN
		RAISE undefined_object USING MESSAGE = format('consumer "%s" is not registered', consumer);
	ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
		RAISE feature_not_supported USING MESSAGE = 'idem_unregister() requires isolation level READ COMMITTED',
			DETAIL = 'It must see the claims that it waits for.';
	END IF;
	PERFORM @schema@._idem_wait_for_writers();
	c := @schema@._idem_get_consumer(consumer);
	PERFORM @schema@._idem_audit(consumer, r.message_id, 'forget', @schema@._idem_remove(r))
	FROM @schema@.idem_unfinished NATURAL JOIN @schema@.idem_record r WHERE r.consumer_id = c.consumer_id;
	IF FOUND AND unfinished IS NOT TRUE THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('consumer "%s" has messages that are not completed', consumer),
			HINT = 'Settle them (see idem_attention), or pass unfinished => true to forget them.';
	END IF;
	IF EXISTS (SELECT FROM @schema@.idem_outbox WHERE consumer_id = c.consumer_id) THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = format('consumer "%s" has unsent messages', consumer),
			HINT = 'Wait until they are published, or delete them with idem_settle(), entry ''unsent'' and action ''discard''. Settle an effect whose outcome is unknown with ''done'' or ''redo''.';
	END IF;
	IF unfinished IS NOT TRUE AND (
		EXISTS (SELECT FROM @schema@.idem_letter WHERE consumer_id = c.consumer_id AND settled_at IS NULL) OR
		EXISTS (SELECT FROM @schema@.idem_quarantine WHERE consumer_id = c.consumer_id AND dismissed_at IS NULL))
	THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('consumer "%s" has open stored messages or mismatches', consumer),
			HINT = 'Let them be processed or settle them (see idem_backlog), or pass unfinished => true to dismiss them.';
	END IF;
	DELETE FROM @schema@.idem_stream WHERE consumer_id = c.consumer_id;
	UPDATE @schema@.idem_quarantine SET dismissed_at = clock_timestamp()
	WHERE consumer_id = c.consumer_id AND dismissed_at IS NULL;
	IF @schema@._idem_dismiss_all_letters(c.consumer_id) OR FOUND THEN
		RAISE WARNING 'consumer "%" had unsettled dead letters or mismatches', consumer USING
			HINT = 'Their payloads stay in idem_dead_letters for twice the database''s retention.';
	END IF;
	PERFORM @schema@._idem_audit(consumer, 'messages: all', 'unregister', true, 'consumer');
	DELETE FROM @schema@.idem_consumer WHERE consumer_id = c.consumer_id;
END $$;
