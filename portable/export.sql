-- Copies the inbox in the current schema, of either edition, into the tables
-- idem_export_*, which import.sql reads.  See docs/portable.md.
--
-- The inbox stays locked until the transaction ends.  Remove it in the same
-- transaction, or a later claim will be missing from the copy.

DO $$
DECLARE
	revocation text;
BEGIN
	IF current_setting('transaction_isolation') <> 'read committed' THEN
		RAISE feature_not_supported USING MESSAGE = 'the export requires isolation level READ COMMITTED',
			DETAIL = 'It must see the claims that it waits for.';
	ELSIF to_regclass(format('%I.idem_stream', current_schema())) IS NULL THEN
		RAISE undefined_object USING
			MESSAGE = format('schema "%s" does not hold idem_inbox 1.1 or later', current_schema()),
			HINT = 'Put its schema first in search_path, or run ALTER EXTENSION idem_inbox UPDATE.';
	END IF;
	-- Locking a view locks its tables.
	LOCK idem_consumer, idem_inbox, idem_stream, idem_quarantine, idem_resolution;

	IF to_regclass(format('%I.idem_record', current_schema())) IS NOT NULL THEN
		CREATE TABLE idem_export_setting AS
		SELECT retention, lease, attention_after, max_result, auto_register, consumer_owner FROM idem_setting;

		CREATE TABLE idem_export_record AS
		SELECT received_at, completed_at, lease_until, consumer_id, attempt, message_id, fingerprint, detail
		FROM idem_record;
	ELSE
		PERFORM idem_version();		-- loads the library, which defines the settings
		CREATE TABLE idem_export_setting AS
		SELECT retention,
			   current_setting('idem_inbox.lease')::interval AS lease,
			   current_setting('idem_inbox.attention_after')::interval AS attention_after,
			   (SELECT setting::int FROM pg_settings WHERE name = 'idem_inbox.max_result') AS max_result,
			   current_setting('idem_inbox.auto_register')::bool AS auto_register,
			   nullif(current_setting('idem_inbox.consumer_owner'), '')::name AS consumer_owner
		FROM idem_generation WHERE role = 'current';

		CREATE TABLE idem_export_record AS
		SELECT received_at, completed_at, lease_until, consumer_id, attempt, message_id::text, fingerprint, detail
		FROM (TABLE idem_generation_1 UNION ALL TABLE idem_generation_2
			  UNION ALL TABLE idem_generation_3 UNION ALL TABLE idem_kept) r
		WHERE completed_at IS DISTINCT FROM '-infinity';	-- placeholders of a rotation
	END IF;

	CREATE TABLE idem_export_consumer AS
	SELECT consumer_id, name, retention, lease, owner, created_at, renew FROM idem_consumer;
	CREATE TABLE idem_export_stream AS
	SELECT consumer_id, stream, stream_position, updated_at FROM idem_stream;
	CREATE TABLE idem_export_quarantine AS
	SELECT consumer_id, message_id::text, fingerprint, known_fingerprint, deliveries, first_at, last_at,
		   delivered_to, dismissed_at
	FROM idem_quarantine;
	CREATE TABLE idem_export_resolution AS
	SELECT resolved_at, consumer, message_id::text, action, changed, role FROM idem_resolution;

	-- Version 1.1 has no outbox.
	CREATE TABLE idem_export_outbox (
		stored_at timestamptz, id uuid, consumer_id int, message_id text, destination text, headers jsonb, body bytea);
	IF to_regproc(format('%I.idem_unsent_next', current_schema())) IS NOT NULL THEN
		LOCK idem_outbox;
		INSERT INTO idem_export_outbox
		SELECT stored_at, id, consumer_id, message_id, destination, headers, body FROM idem_outbox;
	END IF;

	-- Default privileges must not expose the copy.
	FOR revocation IN
		SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', c.oid::regclass,
							   CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
		FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.relnamespace = quote_ident(current_schema())::regnamespace
		  AND starts_with(c.relname, 'idem_export_') AND a.grantee <> c.relowner
	LOOP
		EXECUTE revocation;
	END LOOP;
END
$$;
