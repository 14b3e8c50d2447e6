---- Manual intervention

CREATE OR REPLACE FUNCTION @schema@.idem_forget(message_id anycompatible, consumer text)
RETURNS bool LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_forget');
	r @schema@.idem_record;
BEGIN
	LOOP
		r := @schema@._idem_find(c, @id@);
		IF NOT @schema@._idem_exists(r) THEN
			RETURN false;
		ELSIF @schema@._idem_lock(r) THEN
			RETURN @schema@._idem_remove(r);
		END IF;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_audit(consumer text, id text, action text, changed bool)
RETURNS bool LANGUAGE sql AS $$
	INSERT INTO @schema@.idem_resolution
	VALUES (clock_timestamp(), consumer, id, action, changed, @schema@._idem_caller()) RETURNING changed
$$;

CREATE OR REPLACE FUNCTION @schema@.idem_resolve(message_id anycompatible, consumer text, action text)
RETURNS bool LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_resolve');
	id text COLLATE "C" := @id@;
	changed bool;
BEGIN
	CASE action
		WHEN 'complete' THEN changed := @schema@._idem_complete_attempt(c, id, NULL::jsonb, NULL::int);
		WHEN 'abandon' THEN changed := @schema@.idem_abandon(id, consumer);
		WHEN 'forget', 'dismiss' THEN
			PERFORM FROM @schema@.idem_quarantine q
			WHERE (q.consumer_id, q.message_id) = (c.consumer_id, id) AND q.dismissed_at IS NULL
			  AND q.delivered_to ? 'stream';
			IF FOUND AND action = 'forget' THEN
				RAISE feature_not_supported USING MESSAGE = 'cannot forget a single stream position',
					HINT = 'Publish the message again or use idem_rewind(), then resolve it with ''dismiss''.';
			END IF;
			changed := CASE action WHEN 'forget' THEN @schema@.idem_forget(id, consumer) ELSE false END;
			-- The self-join spares a delivery that commits while this waits.
			UPDATE @schema@.idem_quarantine q SET dismissed_at = clock_timestamp()
			FROM @schema@.idem_quarantine seen
			WHERE (q.consumer_id, q.message_id) = (c.consumer_id, id) AND q.dismissed_at IS NULL
			  AND (seen.consumer_id, seen.message_id, seen.fingerprint, seen.deliveries) =
				  (q.consumer_id, q.message_id, q.fingerprint, q.deliveries);
			changed := changed OR FOUND;
			-- Closing a mismatch must not also delete the only copy of a message.
			IF action = 'dismiss' AND NOT changed THEN
				changed := @schema@._idem_dismiss_unsent(c, id);
			END IF;
		ELSE
			RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s"', action),
				HINT = 'Use complete, abandon, forget or dismiss.';
	END CASE;
	RETURN @schema@._idem_audit(consumer, id, action, changed);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_rewind(stream text, stream_position bigint, consumer text)
RETURNS bool LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_rewind');
	name text COLLATE "C" := stream;
	changed bool := false;
BEGIN
	PERFORM @schema@._idem_check_positions(stream, ARRAY[stream_position], NULL::bigint);
	IF c.consumer_id IS NOT NULL THEN
		-- An empty batch only locks the stream, which waits for an open claim.
		changed := @schema@._idem_advance(c, name, ARRAY[]::bigint[], stream_position) IS NOT NULL;
	END IF;
	IF changed AND stream_position = 0 THEN
		DELETE FROM @schema@.idem_stream s WHERE (s.consumer_id, s.stream) = (c.consumer_id, name);
	ELSIF changed THEN
		UPDATE @schema@.idem_stream s
		SET stream_position = stream_position - 1, updated_at = now()
		WHERE (s.consumer_id, s.stream) = (c.consumer_id, name);
	END IF;
	RETURN @schema@._idem_audit(consumer, stream || '@' || stream_position, 'rewind', changed);
END $$;

-- The consumer's records leave the views at once; idem_maintain() deletes them.
CREATE OR REPLACE PROCEDURE @schema@.idem_unregister(consumer text, unfinished bool DEFAULT false)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_unregister');
BEGIN
	IF c.consumer_id IS NULL THEN
		RAISE undefined_object USING MESSAGE = format('consumer "%s" is not registered', consumer);
	ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
		RAISE feature_not_supported USING MESSAGE = 'idem_unregister() requires isolation level READ COMMITTED',
			DETAIL = 'It must see the claims that it waits for.';
	END IF;
	-- Every call reads this table, so the lock waits for all open claims.
	LOCK @schema@.idem_consumer;
	PERFORM @schema@._idem_audit(consumer, r.message_id, 'forget', @schema@._idem_remove(r))
	FROM @schema@.idem_unfinished NATURAL JOIN @schema@.idem_record r WHERE r.consumer_id = c.consumer_id;
	IF FOUND AND unfinished IS NOT TRUE THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('consumer "%s" has messages that are not completed', consumer),
			HINT = 'Resolve them (see idem_attention), or pass unfinished => true to forget them.';
	END IF;
	IF EXISTS (SELECT FROM @schema@.idem_outbox WHERE consumer_id = c.consumer_id) THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = format('consumer "%s" has unsent messages', consumer),
			HINT = 'Publish what idem_unsent_next() returns, or delete it with idem_sent().';
	END IF;
	DELETE FROM @schema@.idem_stream WHERE consumer_id = c.consumer_id;
	DELETE FROM @schema@.idem_quarantine WHERE consumer_id = c.consumer_id;
	DELETE FROM @schema@.idem_consumer WHERE consumer_id = c.consumer_id;
END $$;
