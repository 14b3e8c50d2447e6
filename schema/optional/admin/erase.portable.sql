---- Erasing data

CREATE OR REPLACE PROCEDURE @schema@.idem_erase(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], everything bool DEFAULT false)
LANGUAGE plpgsql @definer@ SET plan_cache_mode = force_custom_plan AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_known_consumer(consumer, 'idem_erase');
	ids text[] COLLATE "C";
	failed text[] COLLATE "C";
	records bigint;
	unfinished bool;
BEGIN
	IF message_ids IS NOT NULL THEN
		PERFORM @schema@._idem_check_array('message_ids', false, array_ndims(message_ids)),
				@schema@._idem_base_id_type(pg_typeof(message_ids[1]));
		ids := ARRAY(SELECT @schema@._idem_check_id(m::text) FROM unnest(message_ids) m);
	END IF;
	IF (everything IS TRUE) = (ids IS NOT NULL) THEN
		RAISE invalid_parameter_value USING MESSAGE = 'exactly one of message_ids and everything must be given',
			HINT = 'Pass everything => true to erase all messages of the consumer.';
	ELSIF @schema@._idem_subscription() IS NOT NULL THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot erase messages on a subscriber',
			HINT = 'Erase them on the publisher.';
	END IF;

	-- A batch of claims locks the records of failed messages in this order too.
	-- A join would be quadratic for a consumer that the statistics do not know.
	failed := ARRAY(SELECT message_id FROM @schema@.idem_letter
					WHERE consumer_id = c.consumer_id AND (ids IS NULL OR message_id = ANY (ids)) AND settled_at IS NULL);
	PERFORM FROM @schema@.idem_record WHERE consumer_id = c.consumer_id AND message_id = ANY (failed)
	ORDER BY message_id FOR UPDATE;

	-- One statement, so that a record never parts from its letter or its messages.
	WITH record AS (
		DELETE FROM @schema@.idem_record WHERE consumer_id = c.consumer_id AND (ids IS NULL OR message_id = ANY (ids))
		RETURNING completed_at, attempt),
	letter AS (
		DELETE FROM @schema@.idem_letter WHERE consumer_id = c.consumer_id AND (ids IS NULL OR message_id = ANY (ids))),
	mismatch AS (
		DELETE FROM @schema@.idem_quarantine WHERE consumer_id = c.consumer_id AND (ids IS NULL OR message_id = ANY (ids))),
	stream AS (
		DELETE FROM @schema@.idem_stream WHERE consumer_id = c.consumer_id AND ids IS NULL),
	decision AS (
		DELETE FROM @schema@.idem_resolution r
		WHERE r.consumer = c.name AND r.action <> 'erase' AND (ids IS NULL OR r.message_id = ANY (ids)))
	SELECT count(*) FILTER (WHERE completed_at < 'infinity' OR attempt IS NOT NULL), bool_or(completed_at IS NULL)
	INTO records, unfinished FROM record;

	IF EXISTS (SELECT FROM @schema@.idem_outbox
			   WHERE consumer_id = c.consumer_id AND (ids IS NULL OR message_id = ANY (ids))) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('cannot erase unsent messages of consumer "%s"', consumer),
			HINT = 'Wait until they are published, or delete them with idem_settle(), entry ''unsent'' and action ''discard''. Settle an effect whose outcome is unknown with ''done'' or ''redo''.';
	ELSIF unfinished THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('cannot erase unfinished attempts of consumer "%s"', consumer),
			HINT = 'Complete or abandon them first; see idem_attention.';
	END IF;
	PERFORM @schema@._idem_erase_keys(c.consumer_id);
	PERFORM @schema@._idem_erase_causes(c.consumer_id, c.name);
	PERFORM @schema@._idem_audit(c.name, 'records: ' || records, 'erase', records > 0);
END $$;
