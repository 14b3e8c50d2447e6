---- The audit log: what later versions added to idem_resolution, and the entry for an effect

-- Version 1.9 added this; see schema/optional/admin/resolution.extension.sql.
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute
				   WHERE attrelid = '@schema@.idem_resolution'::regclass AND attname = 'entry') THEN
		ALTER TABLE @schema@.idem_resolution ADD entry text;
	END IF;
END $$;

-- Older versions' data and a coarse clock can bring a key twice.
CREATE OR REPLACE FUNCTION @schema@._idem_separate_decisions() RETURNS trigger LANGUAGE plpgsql @settings@ AS $$
BEGIN
	WHILE isfinite(NEW.resolved_at) AND EXISTS (
		SELECT FROM @schema@.idem_resolution
		WHERE (resolved_at, consumer, message_id) = (NEW.resolved_at, NEW.consumer, NEW.message_id))
	LOOP
		NEW.resolved_at := NEW.resolved_at + '1 microsecond';
	END LOOP;
	RETURN NEW;
END $$;

-- The key lets a subscriber find a deleted row.  It has only columns that older
-- publishers send.  Rows that share it are inserted again, through the trigger.
DO $$
DECLARE
	copies @schema@.idem_resolution[];
BEGIN
	IF EXISTS (SELECT FROM pg_constraint WHERE contype = 'p' AND conrelid = '@schema@.idem_resolution'::regclass) THEN
		RETURN;
	END IF;
	CREATE OR REPLACE TRIGGER idem_separate_decisions BEFORE INSERT ON @schema@.idem_resolution
		FOR EACH ROW EXECUTE FUNCTION @schema@._idem_separate_decisions();
	ALTER TABLE @schema@.idem_resolution ENABLE ALWAYS TRIGGER idem_separate_decisions;
	WITH copy AS (
		DELETE FROM @schema@.idem_resolution r WHERE ctid = ANY (ARRAY(
			SELECT unnest((array_agg(ctid ORDER BY ctid))[2 : count(*)]) FROM @schema@.idem_resolution
			GROUP BY resolved_at, consumer, message_id HAVING count(*) > 1))
		RETURNING r)
	SELECT array_agg(r) INTO copies FROM copy;
	ALTER TABLE @schema@.idem_resolution ADD PRIMARY KEY (resolved_at, consumer, message_id);
	INSERT INTO @schema@.idem_resolution SELECT * FROM unnest(copies);
END $$;

-- Records that an effect's message was deleted.
CREATE OR REPLACE FUNCTION @schema@._idem_log_effect(c int, record_id text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @schema@._idem_audit(name, record_id, 'delete', true, 'effect')
	FROM @schema@.idem_consumer WHERE consumer_id = c;
END $$;
