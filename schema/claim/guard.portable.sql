---- The guard require_finish
--
-- Deferred triggers named idem_require_finish check the commit.  They are dropped when the
-- setting is turned off, so other inboxes pay nothing for them.  The packages look for that
-- name; one that is merely disabled costs them a needless call of idem_finish().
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

-- Not idem_inbox.require_finish, which is off wherever the extension's library is loaded.
CREATE OR REPLACE FUNCTION @schema@._idem_guard_is_waived() RETURNS bool LANGUAGE sql STABLE
RETURN nullif(current_setting('idem.require_finish', true), '')::bool IS FALSE;

CREATE OR REPLACE FUNCTION @schema@._idem_check_claim() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	ledger @schema@._idem_counts;
	is_listed bool;
BEGIN
	-- The fast path: this is the transaction's only claim, and it is completed.
	IF TG_TABLE_NAME = 'idem_record' THEN
		IF NEW.claim_number = 1 AND current_setting('@ledger@', true) = '(1,1,1,0,0,0)' THEN
			RETURN NULL;
		END IF;
	END IF;

	ledger := @schema@._idem_ledger();
	-- A trigger that is not deferred fires before its claim is in the ledger.
	IF TG_TABLE_NAME = 'idem_record' THEN
		is_listed := NEW.claim_number <= ledger.made;
	ELSE
		is_listed := ledger.positions > 0;
	END IF;
	IF is_listed AND ledger.open_messages + ledger.open_positions = 0 THEN
		RETURN NULL;
	ELSIF current_setting('@ledger@_check', true) = 'queued' OR @schema@._idem_guard_is_waived() THEN
		RETURN NULL;
	END IF;
	SET CONSTRAINTS @schema@.idem_require_finish DEFERRED;
	PERFORM @schema@._idem_queue_final_check(text 'queued');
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

-- Dropping a trigger waits for readers such as pg_dump, and claims would wait behind that.
-- Disabling it does not.  The caller has locked out writers, so only a reader can be in the way.
CREATE OR REPLACE FUNCTION @schema@._idem_remove_guard(relation regclass) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '50ms' AS $$
BEGIN
	EXECUTE format('DROP TRIGGER idem_require_finish ON %s', relation);
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
	EXECUTE format('ALTER TABLE %s DISABLE TRIGGER idem_require_finish', relation);
END $$;

-- A definition is a format for the table's name and the inbox's schema.  Writers start with idem_record too.
CREATE OR REPLACE FUNCTION @schema@._idem_guard_triggers()
RETURNS TABLE (relation text, definition text) LANGUAGE sql AS $$
	SELECT relation, 'CONSTRAINT TRIGGER idem_require_finish AFTER INSERT OR UPDATE ON %s INITIALLY DEFERRED ' ||
					 'FOR EACH ROW WHEN (' || condition || ') EXECUTE FUNCTION %s.' || checker || '()'
	FROM (VALUES ('idem_record', '_idem_check_claim', 'NEW.claim_number > 0 AND NEW.written_at = now()'),
				 ('idem_stream', '_idem_check_claim', 'NEW.updated_at = now()'),
				 ('idem_unfinished', '_idem_final_check', 'NEW.consumer_id = 0')) t(relation, checker, condition)
$$;

-- Creates or removes the guard's triggers to match the setting.  That waits for open claims.
CREATE OR REPLACE FUNCTION @schema@._idem_switch_guard() RETURNS trigger
LANGUAGE plpgsql @definer@ AS $$
DECLARE
	is_wanted bool := (@schema@._idem_settings()).require_finish;
	is_enabled bool;	-- NULL if the trigger does not exist
	relation regclass;
	definition text;
BEGIN
	FOR relation, definition IN
		SELECT ('@schema@.' || g.relation)::regclass, g.definition FROM @schema@._idem_guard_triggers() g
	LOOP
		is_enabled := (SELECT tgenabled <> 'D' FROM pg_trigger WHERE tgrelid = relation AND tgname = 'idem_require_finish');
		IF is_wanted AND is_enabled IS NULL THEN
			EXECUTE format('CREATE ' || definition, relation, '@schema@');
		ELSIF is_wanted AND NOT is_enabled THEN
			EXECUTE format('ALTER TABLE %s ENABLE TRIGGER idem_require_finish', relation);
		ELSIF is_enabled AND NOT is_wanted THEN
			EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', relation);
			PERFORM @schema@._idem_remove_guard(relation);
		END IF;
	END LOOP;
	RETURN NULL;
END $$;

DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_trigger
				   WHERE tgrelid = '@schema@.idem_setting'::regclass AND tgname = 'idem_switch_guard') THEN
		CREATE TRIGGER idem_switch_guard AFTER INSERT OR UPDATE OR DELETE ON @schema@.idem_setting
			FOR EACH ROW EXECUTE FUNCTION @schema@._idem_switch_guard();
		-- A subscriber follows its publisher's setting, and so is guarded after a cutover.
		ALTER TABLE @schema@.idem_setting ENABLE ALWAYS TRIGGER idem_switch_guard;
	END IF;
END $$;
