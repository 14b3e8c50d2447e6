---- Forgetting records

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
	consumer text, received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT 'infinity',
	message_ids anycompatiblearray DEFAULT '[0:0]={""}'::text[], two_phase bool DEFAULT false, dry_run bool DEFAULT false,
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
	IF message_ids IS NULL OR received_to IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'message_ids and received_to must not be null',
			HINT = 'Omit them for no limit, or pass an empty array for no messages.';
	ELSIF message_ids::text <> @schema@._idem_all_ids()::text THEN
		PERFORM @schema@._idem_check_array('message_ids', false, array_ndims(message_ids)),
				@schema@._idem_base_id_type(pg_typeof(message_ids[1]));
		ids := ARRAY(SELECT @schema@._idem_check_id(m::text) FROM unnest(message_ids) m);
	ELSIF received_from IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'received_from or message_ids must be given',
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
