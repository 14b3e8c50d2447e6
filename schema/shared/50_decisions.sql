---- Operators' decisions

-- idem_replay().  ids: NULL for all.
CREATE OR REPLACE FUNCTION @schema@._idem_replay(c int, ids text[], since timestamptz)
RETURNS bigint LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_some_letters(c, NULL::int);
	SELECT @schema@._idem_replay_letters(c, coalesce(ids, ARRAY(
			   SELECT message_id::text FROM @schema@.idem_letter WHERE consumer_id = c AND settled_at IS NULL)), since) +
		   @schema@._idem_replay_unsent(ARRAY(
			   SELECT id FROM @schema@.idem_outbox
			   WHERE consumer_id = c AND (ids IS NULL OR message_id IN (SELECT unnest(ids))) AND (stored_at < since) IS NOT TRUE));
END;

-- Checks the arguments of idem_settle().  Returns the number in an attempt's entry.
CREATE OR REPLACE FUNCTION @schema@._idem_check_entry(entry text, action text) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	attempt int := substring(entry COLLATE "C" FROM '^attempt ([1-9][0-9]{0,8})$');
	actions text[] := CASE WHEN entry = 'letter' THEN '{replay,forget,dismiss}'
						   WHEN entry = 'unsent' THEN '{replay,dismiss}'
						   WHEN entry COLLATE "C" ~ '^mismatch ([0-9a-f]{2})+$' THEN '{dismiss,forget}'
						   WHEN attempt IS NOT NULL THEN '{complete,abandon}' END;
BEGIN
	IF entry IS NULL OR action IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'entry and action must not be null';
	ELSIF actions IS NULL THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized entry "%s"', entry),
			HINT = 'Pass the column entry of idem_attention.';
	ELSIF action <> ALL (actions) THEN
		RAISE invalid_parameter_value USING MESSAGE = format('unrecognized action "%s" for entry "%s"', action, entry),
			HINT = format('Use one of %s.', array_to_string(actions, ', '));
	END IF;
	RETURN attempt;
END $$;

-- Replays, forgets or dismisses an open letter; false if there is none.  A replay
-- also lets the broker's next copy be claimed, for consumers without a retry loop.
CREATE OR REPLACE FUNCTION @schema@._idem_settle_letter(c int, id text, action text)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	SELECT @schema@._idem_adopt_letter(c, id);
	SELECT CASE WHEN kind = 'position'
				THEN @schema@._idem_require(action = 'dismiss', '0A000', format('cannot %s a single stream position', action),
						'Publish the message again or use idem_rewind(), then resolve it with ''dismiss''.')
				ELSE @schema@._idem_require(action <> 'replay' OR kind = 'message', '0A000', 'cannot replay a two-phase attempt',
						'If its side effect certainly did not happen, use ''forget'' and publish the message again.') END
	FROM @schema@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL;
	SELECT CASE action
		WHEN 'replay' THEN CASE WHEN @schema@._idem_change_mark(c, id, 'forget')
								THEN @schema@._idem_replay_letters(c, ARRAY[id], NULL::timestamptz) >= 0 ELSE false END
		WHEN 'forget' THEN CASE WHEN @schema@._idem_change_mark(c, id, 'forget') IS NOT NULL
								THEN @schema@._idem_dismiss_letters(c, ARRAY[id]) END
		ELSE @schema@._idem_dismiss_letters(c, ARRAY[id]) END;
END;

CREATE OR REPLACE FUNCTION @schema@._idem_dismiss_mismatch(c int, id text, delivered bytea)
RETURNS bool LANGUAGE sql @plans@
BEGIN ATOMIC
	WITH dismissed AS (
		UPDATE @schema@.idem_quarantine SET dismissed_at = clock_timestamp()
		WHERE consumer_id = c AND message_id = id AND fingerprint = delivered AND dismissed_at IS NULL RETURNING 1)
	SELECT EXISTS (TABLE dismissed);
END;

-- idem_settle() for any entry but an attempt's.  The caller forgets a mismatch's record.
CREATE OR REPLACE FUNCTION @schema@._idem_settle(c int, id text, entry text, action text)
RETURNS bool LANGUAGE sql @plans@
RETURN CASE
	WHEN entry = 'letter' THEN @schema@._idem_settle_letter(c, id, action)
	WHEN entry <> 'unsent' THEN @schema@._idem_dismiss_mismatch(c, id, decode(split_part(entry, ' ', 2), 'hex'))
	WHEN action = 'dismiss' THEN @schema@._idem_dismiss_listed_unsent(c, id)
	ELSE @schema@._idem_replay_unsent(ARRAY(SELECT q.id FROM @schema@._idem_queue(c, NULL::text, id, NULL::bigint) q)) > 0 END;
