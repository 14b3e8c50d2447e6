--
-- Operators' decisions
--
-- The key lets a subscriber find a deleted row.  It has only columns that older
-- publishers send, and the full replica identity serves subscribers without it.
CREATE TABLE idem_resolution (
	resolved_at	timestamptz NOT NULL,
	consumer	text COLLATE "C" NOT NULL,
	message_id	idem_id NOT NULL,
	action		text NOT NULL,
	changed		bool NOT NULL,
	role		name NOT NULL,
	entry		text,
	CONSTRAINT idem_resolution_pkey PRIMARY KEY (resolved_at, consumer, message_id)
) USING heap;
ALTER TABLE idem_resolution REPLICA IDENTITY FULL;
COMMENT ON TABLE idem_resolution IS
'operators'' decisions, such as replays, dismissals and corrections, by whom and when; kept for twice the retention';
COMMENT ON COLUMN idem_resolution.entry IS
'what was decided on: letter, mismatch, unsent, attempt or consumer; effect marks the key of an effect whose message was deleted';
SELECT pg_catalog.pg_extension_config_dump('idem_resolution', '');

CREATE FUNCTION idem_separate_decisions() RETURNS trigger
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	taken bool;
BEGIN
	LOOP
		EXECUTE format('SELECT true FROM %s WHERE (resolved_at, consumer, message_id) = ($1, $2, $3)', TG_RELID::regclass)
		INTO taken USING NEW.resolved_at, NEW.consumer, NEW.message_id;
		EXIT WHEN taken IS NULL OR NOT isfinite(NEW.resolved_at);
		NEW.resolved_at := NEW.resolved_at + '1 microsecond';
	END LOOP;
	RETURN NEW;
END
$$;
COMMENT ON FUNCTION idem_separate_decisions() IS
'internal: a trigger that moves a loaded decision by a microsecond if its key is taken, since versions before 1.3 had no key';
REVOKE ALL ON FUNCTION idem_separate_decisions() FROM PUBLIC;
CREATE TRIGGER idem_separate_decisions BEFORE INSERT ON idem_resolution
	FOR EACH ROW EXECUTE FUNCTION idem_separate_decisions();
ALTER TABLE idem_resolution ENABLE ALWAYS TRIGGER idem_separate_decisions;
