---- A claim settles a letter

-- A claim has taken the place of a marked record, so its commit processes the message.
-- A retry has no fingerprint of its own; this returns the one to store.
--
-- The claim may not be about the letter's content.  Say one process takes "2 copies",
-- an operator corrects that to "3 copies", and a second process takes those.  A retry
-- does not tell which of the two it is, so the correction stays listed as a mismatch.
CREATE OR REPLACE FUNCTION @private@._idem_close_letter(
	c int, id text, delivered bytea, is_retry bool)
RETURNS bytea LANGUAGE plpgsql AS $$
DECLARE
	letter record;
	processed bytea := delivered;
	doubt text;
	listed_as bytea;
BEGIN
	UPDATE @private@.idem_letter SET settled_at = now(), settled_as = 'processed'
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND settled_at IS NULL
	RETURNING fingerprint, offered, received, stale, corrected, held,
			  EXISTS (SELECT FROM @private@.idem_quarantine q
					  WHERE q.consumer_id = c AND q.message_id = id) AS has_mismatch
	INTO letter;
	-- The usual case comes first, because each transaction pays for every statement it reaches.
	IF is_retry AND letter.received AND letter.held IS NULL AND NOT letter.has_mismatch THEN
		RETURN coalesce(letter.offered, letter.fingerprint);
	ELSIF NOT FOUND THEN
		RETURN NULL;
	END IF;
	IF NOT letter.held THEN
		PERFORM @private@._idem_note_line(c, key, place, true)
		FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;
	-- A letter is no longer "received" once its content has been replaced.
	IF letter.received IS NULL THEN
		UPDATE @private@.idem_letter SET settled_at = now()
		WHERE consumer_id = c AND message_id = id AND superseded > 0 AND settled_at IS NULL;
	END IF;

	IF is_retry AND letter.stale THEN
		processed := letter.offered;
		doubt := 'a retry may have processed the earlier content instead';
	ELSIF is_retry THEN
		processed := coalesce(letter.offered, letter.fingerprint);
	ELSIF letter.corrected THEN
		doubt := 'a copy from the broker was processed instead of the correction';
	ELSIF letter.fingerprint <> delivered THEN
		-- A claim refuses other content, but this letter has got its own since that check.
		doubt := 'a copy with other content was processed first';
	END IF;

	IF letter.has_mismatch THEN
		listed_as := processed;
		-- _idem_keep_mismatch() gives a fingerprint to content that has none.
		IF processed IS NULL AND is_retry AND doubt IS NULL THEN
			SELECT substr(sha256(body), 1, 16) INTO listed_as
			FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
		END IF;
		-- A delivery that has locked the mismatch may be waiting for the record.
		PERFORM FROM @private@.idem_quarantine
		WHERE consumer_id = c AND message_id = id AND fingerprint = listed_as AND dismissed_at IS NULL
		FOR UPDATE SKIP LOCKED;
		IF FOUND THEN
			PERFORM @private@._idem_dismiss_mismatch(c, id, listed_as);
		END IF;
	END IF;
	IF doubt IS NOT NULL THEN
		PERFORM @private@._idem_keep_mismatch(c, id, jsonb_build_object('reason', doubt),
			body, headers, fingerprint, processed)
		FROM @private@.idem_letter WHERE consumer_id = c AND message_id = id AND superseded = 0;
	END IF;
	RETURN processed;
END $$;

-- Undoes this transaction's _idem_close_letter(); false if there was none.
CREATE OR REPLACE FUNCTION @private@._idem_reopen_letter(c int, id text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter SET settled_at = NULL, settled_as = NULL
	WHERE consumer_id = c AND message_id = id AND settled_at = now();
	IF NOT FOUND AND current_setting('idem.deleted_received', true) = 'yes' THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot undo a claim after SET CONSTRAINTS has deleted a received message',
			HINT = 'Roll back instead, or leave the constraint idem_delete_received deferred.';
	ELSIF NOT FOUND THEN
		RETURN false;
	END IF;

	-- The claim has processed nothing after all.
	DELETE FROM @private@.idem_quarantine
	WHERE consumer_id = c AND message_id = id AND first_at >= now()
	  AND delivered_to ->> 'reason' = 'a copy from the broker was processed instead of the correction';
	RETURN true;
END $$;

-- A message that was received and processed never failed, so nothing is kept of it.
-- It is deleted only at the commit, because idem_release() or idem_fail() may yet
-- reopen it.
CREATE OR REPLACE FUNCTION @private@._idem_delete_received() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	ignored := @refuse_foreign_triggers@;
	DELETE FROM @private@.idem_letter
	WHERE consumer_id = NEW.consumer_id AND message_id = NEW.message_id AND superseded = 0
	  AND received AND settled_at IS NOT NULL;
	ignored := set_config('idem.deleted_received', 'yes', true);
	RETURN NULL;
END $$;

DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger
				   WHERE tgrelid = @letter_table@ AND tgname = 'idem_delete_received') THEN
		EXECUTE format($trigger$
			CREATE CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s
			INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.received AND NEW.settled_at IS NOT NULL)
			EXECUTE FUNCTION @private@._idem_delete_received()$trigger$, @letter_table@);
	END IF;
END $$;

-- A two-phase attempt commits before its side effect, so its message must outlast that.
CREATE OR REPLACE FUNCTION @private@._idem_keep_received(c int, id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	UPDATE @private@.idem_letter SET received = NULL
	WHERE consumer_id = c AND message_id = id AND superseded = 0 AND received;
END $$;
