---- Ordered streams

CREATE OR REPLACE FUNCTION @schema@._idem_check_positions(stream text, positions bigint[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	previous bigint;
	p bigint;
BEGIN
	PERFORM @schema@._idem_check_name('stream', stream, 1000),
			@schema@._idem_check_array('stream_positions', positions IS NULL, array_ndims(positions));
	FOREACH p IN ARRAY positions LOOP
		IF p IS NULL THEN
			RAISE null_value_not_allowed USING MESSAGE = 'stream position must not be null';
		ELSIF p < 0 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'stream position must not be negative';
		ELSIF p <= previous THEN
			RAISE invalid_parameter_value USING MESSAGE = 'stream positions must be in ascending order',
				DETAIL = format('Position %s follows position %s.', p, previous);
		END IF;
		previous := p;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_moved_here(c @schema@.idem_consumer, name text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (SELECT FROM @schema@.idem_stream
				   WHERE consumer_id = c.consumer_id AND stream = name COLLATE "C"
					 AND @schema@._idem_written_here(xmin, updated_at));
END $$;

-- Whether this transaction claimed "stream@position".  After 1000 claims, that is
-- assumed for any position passed by a stream that it moved.
CREATE OR REPLACE FUNCTION @schema@._idem_position_claimed_here(c @schema@.idem_consumer, id text)
RETURNS bool LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
	part text[] := regexp_match(id COLLATE "C", '^(.+)@([0-9]+)$');
BEGIN
	IF (@schema@._idem_ledger()).made > 1000 THEN
		IF NOT @schema@._idem_moved_here(c, part[1]) THEN
			RETURN false;
		END IF;
		RETURN part[2]::numeric <= @schema@.idem_position(part[1], c.name);
	END IF;
	RETURN ('p', c.name, id) IN (SELECT l.kind, l.consumer, l.id FROM @schema@._idem_listed_claims() l);
END $$;

-- Locks a stream and moves it to the last of the positions, unless it stands
-- below "after".  Returns where it stood, -1 for a new stream.
CREATE OR REPLACE FUNCTION @schema@._idem_advance(
	c @schema@.idem_consumer, name text, positions bigint[], after bigint)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	last bigint := positions[array_upper(positions, 1)];
	s @schema@.idem_stream;
	p bigint;
BEGIN
	LOOP
		SELECT * INTO s FROM @schema@.idem_stream
		WHERE consumer_id = c.consumer_id AND stream = name COLLATE "C" FOR UPDATE;
		EXIT WHEN FOUND;
		-- Inserting is the only way to wait for a stream's uncommitted first claim.
		c := @schema@._idem_add_consumer(c.name, true);
		INSERT INTO @schema@.idem_stream VALUES (-1, now(), c.consumer_id, name) ON CONFLICT DO NOTHING;
	END LOOP;
	FOREACH p IN ARRAY positions LOOP
		CONTINUE WHEN p <= s.stream_position;
		-- Without "after", a gap cannot be told from a message whose work has failed.
		IF after IS NULL AND s.stream_position < 0 AND p > 0 THEN
			RAISE invalid_parameter_value USING MESSAGE = 'a new stream must begin at position 0 without "after"',
				DETAIL = format('The first position claimed is %s.', p),
				HINT = 'Process the earlier positions first. To begin here, pass -1 as "after", but only for the stream''s first message. Do not dead-letter the message.';
		ELSIF after IS NULL AND p - 1 > s.stream_position THEN
			RAISE invalid_parameter_value USING MESSAGE = 'cannot skip stream positions without "after"',
				DETAIL = format('The stream is at position %s, and the next one claimed is %s.', s.stream_position, p),
				HINT = 'Process the missing positions first. If the stream has gaps, pass the position of the previous message as "after". Do not dead-letter the message.';
		ELSIF after < -1 OR after >= p THEN
			RAISE invalid_parameter_value USING MESSAGE = '"after" must be at least -1 and less than the stream position',
				HINT = 'Pass the position of the previous message, or -1 if there is none.';
		END IF;
		EXIT;
	END LOOP;
	IF s.stream_position < after THEN
		DELETE FROM @schema@.idem_stream WHERE (consumer_id, stream, stream_position) = (s.consumer_id, s.stream, -1);
	ELSE
		UPDATE @schema@.idem_stream SET stream_position = last, updated_at = now()
		WHERE (consumer_id, stream) = (s.consumer_id, s.stream) AND stream_position < last;
	END IF;
	RETURN s.stream_position;
END $$;

-- Decides a batch: positions up to "stored" are duplicates, the rest get "outcome".
CREATE OR REPLACE FUNCTION @schema@._idem_decide_positions(
	c @schema@.idem_consumer, name text, positions bigint[], after bigint, max_wait interval,
	OUT stored bigint, OUT outcome @schema@.idem_outcome)
LANGUAGE plpgsql AS $$
DECLARE
	deadline timestamptz := @schema@._idem_deadline('max_wait', max_wait);
	timeout text := current_setting('lock_timeout');
BEGIN
	PERFORM @schema@._idem_check_positions(name, positions), @schema@._idem_note_batch();
	-- Looking for new streams would make those with neighboring names fail each other.
	IF current_setting('transaction_isolation') = 'serializable' AND deadline IS NULL AND
	   coalesce(after, positions[array_lower(positions, 1)] - 1) = -1 AND
	   c.consumer_id IS NOT NULL AND cardinality(positions) > 0 THEN
		INSERT INTO @schema@.idem_stream VALUES (positions[array_upper(positions, 1)], now(), c.consumer_id, name)
		ON CONFLICT DO NOTHING RETURNING -1, 'claimed' INTO stored, outcome;
		IF FOUND THEN
			RETURN;
		END IF;
	END IF;
	SELECT stream_position INTO stored FROM @schema@.idem_stream
	WHERE consumer_id = c.consumer_id AND stream = name COLLATE "C";
	IF stored >= ALL (positions) THEN
		outcome := @schema@._idem_note_duplicate();
		RETURN;
	ELSIF deadline IS NULL AND coalesce(after, -1) <= coalesce(stored, -1) THEN
		stored := @schema@._idem_advance(c, name, positions, after);
	ELSE
		BEGIN
			PERFORM @schema@._idem_wait_until(deadline);
			c := @schema@._idem_get_consumer(c.name, 'idem_claim_positions');
			stored := @schema@._idem_advance(c, name, positions, after);
			IF stored < after THEN
				RAISE SQLSTATE 'ID006';		-- unlocks the stream for the missing message
			END IF;
			PERFORM set_config('lock_timeout', timeout, true);
		EXCEPTION
			WHEN SQLSTATE 'ID006' THEN NULL;
			WHEN lock_not_available THEN
				IF deadline IS NULL THEN
					RAISE;
				END IF;
				stored := NULL;
				outcome := 'busy';
				RETURN;
		END;
	END IF;
	outcome := CASE WHEN stored >= ALL (positions) THEN 'duplicate'
					WHEN stored < after THEN 'out_of_order' ELSE 'claimed' END;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_positions(
	stream text, stream_positions bigint[], consumer text, after bigint DEFAULT NULL,
	max_wait interval DEFAULT NULL, OUT stream_position bigint, OUT outcome @schema@.idem_outcome)
RETURNS SETOF record LANGUAGE plpgsql @definer@ AS $$
DECLARE
	decision record := @schema@._idem_decide_positions(
		@schema@._idem_get_consumer(consumer, 'idem_claim_positions', max_wait IS NOT NULL),
		stream, stream_positions, after, max_wait);
BEGIN
	FOREACH stream_position IN ARRAY stream_positions LOOP
		outcome := CASE WHEN stream_position <= decision.stored THEN 'duplicate' ELSE decision.outcome END;
		IF outcome = 'claimed' THEN
			PERFORM @schema@._idem_list_claim('p', consumer, stream || '@' || stream_position);
		END IF;
		RETURN NEXT;
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_position(
	stream text, stream_position bigint, consumer text, after bigint DEFAULT NULL, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
#variable_conflict use_variable
BEGIN
	-- The fast path: a known stream moves on.  The conditions rule out every error.
	IF NOT @schema@._idem_citus_forbids_claims() AND max_wait IS NULL AND coalesce(after, -1) >= -1 AND
	   (after >= 0 OR current_setting('transaction_isolation') <> 'serializable') THEN
		LOCK @schema@.idem_record IN ROW EXCLUSIVE MODE;	-- see _idem_wait_for_writers()
		-- A backward scan finds the latest version without passing all that this transaction has
		-- written.  With "=", the planner would ignore the order.
		UPDATE @schema@.idem_stream s SET stream_position = stream_position, updated_at = now()
		WHERE s.ctid = (SELECT v.ctid FROM @schema@.idem_stream v
						WHERE v.consumer_id = (SELECT c.consumer_id FROM @schema@.idem_consumer c
											   WHERE c.name = consumer COLLATE "C"
												 AND (@schema@._idem_acts_for(c.owner) OR @schema@._idem_acts_for_all()))
						  AND v.stream >= stream COLLATE "C" AND v.stream <= stream COLLATE "C"
						ORDER BY v.stream DESC LIMIT 1)
		  AND s.stream_position < stream_position
		  AND s.stream_position >= coalesce(after, greatest(stream_position, 0) - 1)
		  AND NOT @schema@._idem_is_distributed('@schema@.idem_stream'::regclass);
		IF FOUND AND (current_setting('@ledger@_keys', true) <> '') IS NOT TRUE THEN
			-- What _idem_list_claim() does for a transaction's first claim; the result is never NULL.
			RETURN CASE WHEN set_config('@ledger@', '(1,0,0,0,1,1)', true) ||
							 set_config('@ledger@_keys', ARRAY['p', consumer, stream || '@' || stream_position]::text, true) IS NOT NULL
						THEN 'claimed'::@schema@.idem_outcome END;
		ELSIF FOUND THEN
			PERFORM @schema@._idem_list_claim('p', consumer, stream || '@' || stream_position);
			RETURN 'claimed';
		END IF;
	END IF;
	RETURN (SELECT outcome FROM @schema@.idem_claim_positions(stream, ARRAY[stream_position], consumer, after, max_wait));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_position_strict(
	stream text, stream_position bigint, consumer text, after bigint DEFAULT NULL, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
DECLARE
	outcome @schema@.idem_outcome := @schema@.idem_claim_position(stream, stream_position, consumer, after, max_wait);
BEGIN
	IF outcome <> 'claimed' THEN
		PERFORM @schema@._idem_refuse(outcome,
			outcome = 'duplicate' AND @schema@._idem_moved_here(@schema@._idem_get_consumer(consumer), stream),
			stream || '@' || stream_position, consumer);
	END IF;
	RETURN outcome;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_position(stream text, consumer text)
RETURNS bigint LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_check_unknown(@schema@._idem_get_consumer(consumer));
	name text COLLATE "C" := @schema@._idem_check_name('stream', stream, 1000);
BEGIN
	RETURN (SELECT s.stream_position FROM @schema@.idem_stream s WHERE (s.consumer_id, s.stream) = (c.consumer_id, name));
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_import_position(stream text, stream_position bigint, consumer text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN (@schema@._idem_decide_positions(@schema@._idem_get_consumer(consumer, 'idem_import_position'),
		stream, ARRAY[stream_position], -1::bigint, NULL::interval)).outcome = 'claimed';
END $$;
