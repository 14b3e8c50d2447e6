---- Replaying and correcting; see settling.shared.sql

CREATE OR REPLACE FUNCTION @schema@.idem_replay(
	consumer text, message_ids anycompatiblearray DEFAULT '[0:0]={""}'::text[], since timestamptz DEFAULT '-infinity')
RETURNS bigint LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_known_consumer(consumer, 'idem_replay');
	ids text[] COLLATE "C";
	replayed bigint;
BEGIN
	IF message_ids::text = @schema@._idem_all_ids()::text THEN
		ids := message_ids;
	ELSIF message_ids IS NOT NULL THEN
		PERFORM @schema@._idem_check_array('message_ids', false, array_ndims(message_ids)),
				@schema@._idem_base_id_type(pg_typeof(message_ids[1]));
		ids := ARRAY(SELECT @schema@._idem_check_id(m::text) FROM unnest(message_ids) m);
	END IF;
	replayed := @schema@._idem_replay(c.consumer_id, ids, since);
	PERFORM @schema@._idem_audit(consumer,
		CASE array_upper(ids, 1) WHEN 1 THEN ids[1] ELSE 'messages: ' || replayed END, 'replay', replayed > 0);
	RETURN replayed;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_settle_cause(
	consumer text, entry text, cause text, action text, until timestamptz DEFAULT 'infinity')
RETURNS bigint LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_known_consumer(consumer, 'idem_settle_cause');
	settled bigint := @schema@._idem_settle_cause(c.consumer_id, entry, cause COLLATE "C", action, until);
BEGIN
	PERFORM @schema@._idem_audit(consumer,
		format('messages: %s, cause: %s', settled, left(cause, 200)), action, settled > 0, entry);
	RETURN settled;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_dismiss_line(consumer text, key text, until timestamptz DEFAULT 'infinity')
RETURNS bigint LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_known_consumer(consumer, 'idem_dismiss_line');
	dismissed bigint := @schema@._idem_dismiss_line(c.consumer_id, key COLLATE "C", until);
BEGIN
	PERFORM @schema@._idem_audit(consumer, 'messages: ' || dismissed, 'dismiss', dismissed > 0, 'letter');
	RETURN dismissed;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_undo_dismissal(consumer text, dismissed_at timestamptz)
RETURNS bigint LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_known_consumer(consumer, 'idem_undo_dismissal');
	restored bigint := @schema@._idem_undo_dismissal(c.consumer_id, dismissed_at);
BEGIN
	PERFORM @schema@._idem_audit(consumer, 'messages: ' || restored, 'restore', restored > 0, 'letter');
	RETURN restored;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_correct(
	message_id anycompatible, consumer text, body bytea DEFAULT NULL, headers jsonb DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_correct');
	id text COLLATE "C" := @id@;
BEGIN
	PERFORM @schema@._idem_check_content('dead letter', body, headers);
	RETURN @schema@._idem_audit(
		consumer, id, 'correct', @schema@._idem_correct(c.consumer_id, id, body, headers), 'letter');
END $$;
