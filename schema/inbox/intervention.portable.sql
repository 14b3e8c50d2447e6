---- Manual intervention

CREATE OR REPLACE FUNCTION @schema@._idem_forget(c @schema@.idem_consumer, id text) RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record;
BEGIN
	LOOP
		r := @schema@._idem_find(c, id);
		IF NOT @schema@._idem_exists(r) THEN
			RETURN false;
		ELSIF @schema@._idem_lock(r) THEN
			RETURN @schema@._idem_remove(r);
		END IF;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_forget(message_id anycompatible, consumer text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_forget(@schema@._idem_get_consumer(consumer, 'idem_forget'), @id@);
END $$;

-- One transaction, because a SECURITY DEFINER procedure cannot commit.
CREATE OR REPLACE PROCEDURE @schema@.idem_forget_many(
	consumer text, received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT NULL,
	message_ids anycompatiblearray DEFAULT NULL::text[], two_phase bool DEFAULT false, dry_run bool DEFAULT false,
	INOUT records bigint DEFAULT NULL)
LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, CASE WHEN NOT dry_run THEN 'idem_forget_many' END);
	ids text[] COLLATE "C";
	selection text := $query$
		SELECT message_id, attempt IS NOT NULL OR lease_until IS NOT NULL AS stays FROM @schema@.idem_record
		WHERE consumer_id = %L AND (%L OR message_id = ANY (%L::text[])) AND (%L OR attempt IS NULL)
		  AND isfinite(completed_at) AND received_at >= %L AND received_at < %L
		  AND NOT (written_at = now() AND @schema@._idem_written_here(xmin, written_at))$query$;
BEGIN
	IF message_ids IS NOT NULL THEN
		PERFORM @schema@._idem_check_array('message_ids', false, array_ndims(message_ids)),
				@schema@._idem_base_id_type(pg_typeof(message_ids[1]));
		ids := ARRAY(SELECT @schema@._idem_check_name('message id', m::text) FROM unnest(message_ids) m);
	ELSIF received_from IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'received_from and message_ids must not both be null',
			HINT = 'Pass ''-infinity'' for all records of the consumer.';
	END IF;
	-- JSON prints a time unambiguously under any DateStyle.
	selection := format(selection, c.consumer_id, ids IS NULL, ids, two_phase,
		to_jsonb(coalesce(received_from, '-infinity')) ->> 0, to_jsonb(least(received_to, clock_timestamp())) ->> 0);
	IF dry_run IS NOT FALSE THEN
		EXECUTE format('SELECT count(*) FROM (%s) chosen', selection) INTO records;
		RETURN;
	END IF;
	EXECUTE format($query$
		WITH chosen AS (%s ORDER BY message_id FOR UPDATE),
		deleted AS (
			DELETE FROM @schema@.idem_record r USING chosen
			WHERE (r.consumer_id, r.message_id) = (%2$L, chosen.message_id) AND NOT chosen.stays),
		abandoned AS (
			UPDATE @schema@.idem_record r
			SET received_at = clock_timestamp(), completed_at = 'infinity',
				claim_number = NULL, fingerprint = NULL, detail = NULL
			FROM chosen WHERE (r.consumer_id, r.message_id) = (%2$L, chosen.message_id) AND chosen.stays)
		SELECT count(@schema@._idem_audit(%3$L, message_id, 'forget', true)) FROM chosen$query$,
		selection, c.consumer_id, consumer) INTO records;
END $$;

-- entry: the kind of entry, if the decision is about one kind.  A call of version 1.8 that has
-- waited for the update omits it.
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

CREATE OR REPLACE FUNCTION @schema@.idem_resolve(message_id anycompatible, consumer text, action text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_resolve');
	id text COLLATE "C" := @id@;
	entry text := 'attempt';
	changed bool;
BEGIN
	CASE action
		WHEN 'complete' THEN
			changed := @schema@._idem_complete_attempt(c, id, NULL::jsonb, NULL::int);
			IF changed THEN
				PERFORM @schema@._idem_mark_happened(c.consumer_id, id);
			END IF;
		WHEN 'abandon' THEN changed := @schema@._idem_remove(@schema@._idem_lock_attempt(c, id, NULL::int, false));
		WHEN 'forget', 'dismiss' THEN
			PERFORM FROM @schema@.idem_quarantine q
			WHERE (q.consumer_id, q.message_id) = (c.consumer_id, id) AND q.dismissed_at IS NULL
			  AND q.delivered_to -> 'stream' IS NOT NULL;
			IF FOUND AND action = 'forget' THEN
				RAISE feature_not_supported USING MESSAGE = 'cannot forget a single stream position',
					HINT = 'Publish the message again or use idem_rewind(), then settle it with ''dismiss''.';
			END IF;
			changed := CASE action WHEN 'forget' THEN @schema@._idem_forget(c, id) ELSE false END;
			-- The self-join spares a delivery that commits while this waits.
			UPDATE @schema@.idem_quarantine q SET dismissed_at = clock_timestamp()
			FROM @schema@.idem_quarantine seen
			WHERE (q.consumer_id, q.message_id) = (c.consumer_id, id) AND q.dismissed_at IS NULL
			  AND (seen.consumer_id, seen.message_id, seen.fingerprint, seen.deliveries) =
				  (q.consumer_id, q.message_id, q.fingerprint, q.deliveries);
			entry := CASE WHEN FOUND THEN 'mismatch' END;
			IF @schema@._idem_settle_letter(c.consumer_id, id, action) THEN
				entry := 'letter';
			END IF;
			-- Closing a mismatch must not also delete the only copy of a message.
			IF action = 'dismiss' AND entry IS NULL THEN
				entry := CASE WHEN @schema@._idem_dismiss_listed_unsent(c.consumer_id, id) THEN 'unsent' END;
			END IF;
			changed := changed OR entry IS NOT NULL;
		ELSE
			RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s"', action),
				HINT = 'Use complete, abandon, forget or dismiss.';
	END CASE;
	RETURN @schema@._idem_audit(consumer, id, action, changed, entry);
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
		IF changed AND action IN ('done', 'redo') THEN
			PERFORM @schema@._idem_settle_effect(c.consumer_id, id, action = 'done');
		ELSIF changed AND action = 'complete' THEN
			PERFORM @schema@._idem_mark_happened(c.consumer_id, id);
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
			HINT = 'Wait until they are published, or delete them with idem_settle(), entry ''unsent'' and action ''discard''.';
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
