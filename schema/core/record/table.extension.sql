--
-- Recent and unfinished records
--
-- A record is in the first of these states that fits:
--
--     unfinished    completed_at is NULL.  A two-phase attempt is in progress until
--                   lease_until, and then needs reconciliation.
--     abandoned     completed_at is infinity.  The message can be claimed again.  If
--                   lease_until is infinity too, it also has an open letter, such as a received one.
--     dead letter   lease_until is infinity.  Copies are duplicates, but it was not processed.
--     completed     The message was processed or dismissed, and detail is its result.
--
-- Column order keeps a plain claim of a UUID at 64 bytes: fixed-width columns
-- first, and the nullable ones cost nothing when NULL.  With at most eight
-- columns, the null bitmap stays inside the 24-byte tuple header.
--
-- Maintenance vacuums after it has deleted rows.  Vacuuming or analyzing rows
-- that will soon be packed would only write WAL, and truncation locks out claims.
CREATE TABLE idem_record (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_record_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap WITH (autovacuum_vacuum_insert_threshold = -1,
				   autovacuum_analyze_threshold = 2000000000, vacuum_truncate = off);
COMMENT ON TABLE idem_record IS
'recent and unfinished records; read the view idem_inbox';
COMMENT ON COLUMN idem_record.completed_at IS
'infinity if the attempt was abandoned or the record forgotten';
COMMENT ON COLUMN idem_record.lease_until IS
'for a finished record, when its retention begins, if it was imported or the system clock was behind';
SELECT pg_catalog.pg_extension_config_dump('idem_record', '');

CREATE INDEX idem_record_unfinished ON idem_record
	(consumer_id, received_at) WHERE completed_at IS NULL;
