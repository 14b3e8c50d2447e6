-- Moves the tables that export.sql made into the empty inbox in the current
-- schema, of either edition, and drops them.  See docs/portable.md.

DO $$
DECLARE
	old record;
	records regclass := to_regclass(format('%I.idem_record', current_schema()));
	portable bool := records IS NOT NULL;
	longer_retention interval;
BEGIN
	LOCK idem_consumer, idem_inbox;
	IF EXISTS (SELECT FROM idem_consumer) THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'the inbox is not empty',
			HINT = 'Import into a new installation, before its consumers start.';
	END IF;

	SELECT * INTO STRICT old FROM idem_export_setting;
	IF portable THEN
		UPDATE idem_setting
		SET (retention, lease, attention_after, max_result, auto_register, consumer_owner) =
			(TABLE idem_export_setting)
		WHERE only_row;
	ELSE
		PERFORM idem_version();		-- loads the library, which defines the settings
		SELECT relation, CASE WHEN old.retention > retention THEN old.retention END
		INTO STRICT records, longer_retention FROM idem_generation WHERE role = 'current';
		RAISE NOTICE 'set the parameters idem_inbox.* to match the previous settings: %', to_json(old);
	END IF;

	-- If the extension's retention is shorter, each consumer keeps the previous one.
	PERFORM idem_register(name, owner => current_user) FROM idem_export_consumer ORDER BY consumer_id;
	UPDATE idem_consumer c
	SET retention = greatest(e.retention, longer_retention), lease = e.lease, owner = e.owner,
		created_at = e.created_at, renew = e.renew
	FROM idem_export_consumer e WHERE e.name = c.name;

	CREATE VIEW idem_export_number AS
	SELECT e.consumer_id, c.consumer_id AS new_id FROM idem_export_consumer e JOIN idem_consumer c USING (name);

	EXECUTE format('
		INSERT INTO %s (%s received_at, completed_at, lease_until, consumer_id, attempt, message_id, fingerprint, detail)
		SELECT %s received_at, completed_at, lease_until, new_id, attempt, message_id, fingerprint, detail
		FROM idem_export_record JOIN idem_export_number USING (consumer_id)',
		records, CASE WHEN portable THEN 'written_at,' END, CASE WHEN portable THEN 'now(),' END);
	IF portable THEN
		INSERT INTO idem_unfinished
		SELECT consumer_id, received_at, message_id FROM idem_record WHERE completed_at IS NULL;
	END IF;
	INSERT INTO idem_stream (consumer_id, stream, stream_position, updated_at)
	SELECT new_id, stream, stream_position, updated_at
	FROM idem_export_stream JOIN idem_export_number USING (consumer_id);
	INSERT INTO idem_quarantine
	SELECT new_id, message_id, fingerprint, known_fingerprint, deliveries, first_at, last_at, delivered_to, dismissed_at
	FROM idem_export_quarantine JOIN idem_export_number USING (consumer_id);
	INSERT INTO idem_outbox (stored_at, id, consumer_id, message_id, destination, headers, body)
	SELECT stored_at, id, new_id, message_id, destination, headers, body
	FROM idem_export_outbox JOIN idem_export_number USING (consumer_id);
	INSERT INTO idem_resolution TABLE idem_export_resolution;

	DROP VIEW idem_export_number;
	DROP TABLE idem_export_setting, idem_export_consumer, idem_export_record, idem_export_stream,
		idem_export_quarantine, idem_export_outbox, idem_export_resolution;
END
$$;
