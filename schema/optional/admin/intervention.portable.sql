---- Manual intervention

-- entry: the kind of entry, if the decision is about one kind.
CREATE OR REPLACE FUNCTION @schema@._idem_audit(
	consumer text, id text, action text, changed bool, entry text DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	-- The time is part of the key, and idem_separate_decisions cannot see a concurrent decision.
	LOOP
		INSERT INTO @schema@.idem_resolution (resolved_at, consumer, message_id, action, changed, role, entry)
		VALUES (clock_timestamp(), consumer, id, action, changed, @schema@._idem_caller(), entry)
		ON CONFLICT DO NOTHING;
		EXIT WHEN FOUND;
	END LOOP;
	RETURN changed;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_settle(message_id anycompatible, consumer text, entry text, action text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_settle');
	id text COLLATE "C" := @id@;
	token int := @schema@._idem_check_entry(entry, action);
	r @schema@.idem_record;
	changed bool;
BEGIN
	IF token IS NULL THEN
		changed := @schema@._idem_settle(c.consumer_id, id, entry, action);
		IF changed AND action = 'forget' THEN
			PERFORM @schema@._idem_forget(c, id);
		END IF;
	ELSE
		LOOP
			r := @schema@._idem_find(c, id);
			changed := (r.completed_at IS NULL AND r.attempt = token) IS TRUE;
			EXIT WHEN CASE WHEN changed THEN @schema@._idem_lock(r) ELSE true END;
		END LOOP;
		IF changed THEN
			changed := CASE WHEN action IN ('complete', 'done')
							THEN @schema@._idem_complete_attempt(c, id, NULL::jsonb, token)
							ELSE @schema@._idem_remove(r) END;
		END IF;
		IF changed AND action <> 'abandon' THEN
			PERFORM @schema@._idem_settle_effect(c.consumer_id, id, action <> 'redo');
		END IF;
	END IF;
	RETURN @schema@._idem_audit(consumer, id, action, changed, split_part(entry COLLATE "C", ' ', 1));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_rewind(stream text, stream_position bigint, consumer text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
#variable_conflict use_variable
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_rewind');
	name text COLLATE "C" := stream;
	changed bool := false;
BEGIN
	PERFORM @schema@._idem_check_positions(stream, ARRAY[stream_position]);
	IF c.consumer_id IS NOT NULL THEN
		-- An empty batch only locks the stream, which waits for an open claim.
		changed := @schema@._idem_advance(c, name, ARRAY[]::bigint[], stream_position) >= stream_position;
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
