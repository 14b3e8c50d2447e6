---- The guard require_finish
--
-- Deferred triggers named idem_require_finish check the commit.  The setting is read only
-- if a claim is still open.
--
-- SET CONSTRAINTS ALL IMMEDIATE fires them early, when claims may rightly be open.  So a
-- claim's trigger refuses nothing itself.  If it finds open claims, it queues one final
-- check, which puts itself off until the commit.  A parameter holds that check's state.

-- Only a write can queue a trigger.  No consumer has the number 0.
CREATE OR REPLACE FUNCTION @schema@._idem_queue_final_check(state text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	location tid;
BEGIN
	PERFORM set_config('@ledger@_check', state, true);
	INSERT INTO @schema@.idem_unfinished VALUES (0, now(), pg_current_xact_id()::text) RETURNING ctid INTO location;
	DELETE FROM @schema@.idem_unfinished WHERE ctid = location;
END $$;

-- Before 2.0, require_finish was false by default, and a restore or a subscription can bring such
-- a row.  So only an UPDATE of that column turns the guard off, and is_waived records it.
CREATE OR REPLACE FUNCTION @schema@._idem_note_waiver() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	NEW.is_waived := NOT NEW.require_finish;
	RETURN NEW;
END $$;

DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '@schema@.idem_setting'::regclass AND attname = 'is_waived') THEN
		ALTER TABLE @schema@.idem_setting ADD is_waived bool;
		CREATE TRIGGER idem_note_waiver BEFORE UPDATE OF require_finish ON @schema@.idem_setting
			FOR EACH ROW EXECUTE FUNCTION @schema@._idem_note_waiver();
	END IF;
END $$;

-- Not idem_inbox.require_finish, which belongs to the extension.
CREATE OR REPLACE FUNCTION @schema@._idem_session_waives_guard() RETURNS bool LANGUAGE sql STABLE
RETURN nullif(current_setting('idem.require_finish', true), '')::bool IS FALSE;

-- A restore can leave no row of settings, or several.  Every name is schema-qualified for _idem_check_claim().
CREATE OR REPLACE FUNCTION @schema@._idem_guard_is_waived() RETURNS bool LANGUAGE plpgsql STABLE AS $$
DECLARE
	waived pg_catalog.bool;
BEGIN
	FOR waived IN SELECT is_waived FROM @schema@.idem_setting LOOP
		EXIT WHEN waived IS NOT TRUE;
	END LOOP;
	RETURN waived IS TRUE OR @schema@._idem_session_waives_guard();
END $$;

-- Queues the final check, unless all claims are completed.  number is that of the claim that has
-- fired the trigger, or NULL for a stream position.
CREATE OR REPLACE FUNCTION @schema@._idem_check_ledger(number int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	ledger @schema@._idem_counts := @schema@._idem_ledger();
BEGIN
	-- A trigger that is not deferred fires before its claim is in the ledger.
	IF ledger.open_messages + ledger.open_positions = 0 AND coalesce(number <= ledger.made, ledger.positions > 0) THEN
		RETURN;
	ELSIF current_setting('@ledger@_check', true) <> '' THEN
		RETURN;
	ELSIF @schema@._idem_guard_is_waived() THEN
		PERFORM set_config('@ledger@_check', 'waived', true);	-- spares a batch's other triggers the query
		RETURN;
	END IF;
	SET CONSTRAINTS @schema@.idem_require_finish DEFERRED;
	PERFORM @schema@._idem_queue_final_check(text 'queued');
END $$;

-- Whether idem_complete() has been called without an id since the claim of this number, or an
-- earlier trigger has dealt with all claims.
CREATE OR REPLACE FUNCTION @schema@._idem_needs_no_check(number int) RETURNS bool LANGUAGE sql STABLE
RETURN number <= nullif(split_part(current_setting('@ledger@', true), ',', 2), '')::int
	OR current_setting('@ledger@_check', true) <> '';

-- Setting search_path is too expensive here, so every name is schema-qualified.
CREATE OR REPLACE FUNCTION @schema@._idem_check_claim() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	-- The usual case has a condition of its own, because each transaction pays to set up those that it reaches.
	IF NEW.claim_number OPERATOR(pg_catalog.=) 1 AND
	   pg_catalog.current_setting('@ledger@', true) OPERATOR(pg_catalog.=) '(1,1,1,0,0,0)' THEN
		RETURN OLD;		-- ignored; unlike NULL, a variable is no expression
	ELSIF NEW.claim_number IS NULL THEN
		RETURN OLD;
	ELSIF @schema@._idem_needs_no_check(NEW.claim_number) THEN
		RETURN NULL;
	ELSIF (pg_catalog.current_setting('@ledger@', true) OPERATOR(pg_catalog.<>) '') IS NOT TRUE THEN
		-- Without counts, this is the only claim, and it is open.
		IF @schema@._idem_guard_is_waived() THEN
			RETURN NULL;
		END IF;
	END IF;
	PERFORM @schema@._idem_check_ledger(NEW.claim_number);
	RETURN NULL;
END $$;

-- Likewise.  The usual case is one position, which is completed.
CREATE OR REPLACE FUNCTION @schema@._idem_check_position() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
	IF pg_catalog.current_setting('@ledger@', true) OPERATOR(pg_catalog.=) '(1,1,0,0,1,0)' THEN
		RETURN OLD;
	END IF;
	PERFORM @schema@._idem_check_ledger(NULL::pg_catalog.int4);
	RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_final_check() RETURNS trigger
LANGUAGE plpgsql @definer@ AS $$
DECLARE
	ledger @schema@._idem_counts := @schema@._idem_ledger();
	open_claims int := ledger.open_messages + ledger.open_positions;
	example text;
BEGIN
	IF open_claims = 0 OR current_setting('@ledger@_check', true) = 'probing' OR @schema@._idem_guard_is_waived() THEN
		PERFORM set_config('@ledger@_check', '', true);
		RETURN NULL;
	END IF;

	-- If another check runs at once and clears the state, then SET CONSTRAINTS has fired this one.
	PERFORM @schema@._idem_queue_final_check(text 'probing');
	IF current_setting('@ledger@_check') = '' THEN
		SET CONSTRAINTS @schema@.idem_require_finish DEFERRED;
		PERFORM @schema@._idem_queue_final_check(text 'queued');
		RETURN NULL;
	END IF;

	-- A delivery has its own advice.
	IF current_setting('@ledger@_delivery', true) <> '' THEN
		PERFORM @schema@._idem_refuse_commit();
	END IF;

	SELECT format(', and message "%s" was claimed for consumer "%s" without idem_complete() after it', id, consumer)
	INTO example FROM @schema@._idem_held_claims() WHERE is_open LIMIT 1;
	RAISE invalid_transaction_termination USING
		MESSAGE = format('transaction did not complete %s claim%s', open_claims, CASE WHEN open_claims > 1 THEN 's' END),
		DETAIL = format('idem_setting.require_finish is on%s.', example),
		HINT = 'Send BEGIN before the claim, and call idem_complete() or idem_finish() as the last statement of the work; a handler that failed must roll back.';
END $$;

-- A definition is a format for the table's name and the inbox's schema.  Writers start with idem_record too.
-- The conditions spare a restore's rows.  They are minimal, because each statement parses them again.
CREATE OR REPLACE FUNCTION @schema@._idem_guard_triggers()
RETURNS TABLE (relation text, definition text) LANGUAGE sql AS $$
	SELECT relation, 'CONSTRAINT TRIGGER idem_require_finish AFTER INSERT OR UPDATE ON %s INITIALLY DEFERRED ' ||
					 'FOR EACH ROW WHEN (' || condition || ') EXECUTE FUNCTION %s.' || checker || '()'
	FROM (VALUES ('idem_record', '_idem_check_claim', 'NEW.written_at = CURRENT_TIMESTAMP'),
				 ('idem_stream', '_idem_check_position', 'NEW.updated_at = CURRENT_TIMESTAMP'),
				 ('idem_unfinished', '_idem_final_check', 'NEW.consumer_id = 0')) t(relation, checker, condition)
$$;

-- Version 1 had these triggers only while the setting was on, and another trigger that saw to that.
DO $$
DECLARE
	relation regclass;
	definition text;
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = '@schema@._idem_check_position()'::regprocedure) THEN
		FOR relation, definition IN SELECT ('@schema@.' || g.relation)::regclass, g.definition FROM @schema@._idem_guard_triggers() g LOOP
			EXECUTE format('DROP TRIGGER IF EXISTS idem_require_finish ON %s', relation);
			EXECUTE format('CREATE ' || definition, relation, '@schema@');
		END LOOP;
	END IF;
END $$;
