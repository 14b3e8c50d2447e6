--
-- Mismatches
--
-- Deliveries with other content than their record's: one row a content.  One
-- without a fingerprint is a dead letter of a version before 1.3.  A row is
-- open while dismissed_at is NULL, and settled afterwards.
CREATE TABLE idem_quarantine (
	consumer_id		int4 NOT NULL,
	message_id		idem_id COLLATE "C" NOT NULL,
	fingerprint		bytea NOT NULL,
	known_fingerprint bytea NOT NULL,
	deliveries		int8 NOT NULL,
	first_at		timestamptz NOT NULL,
	last_at			timestamptz NOT NULL,
	delivered_to	jsonb NOT NULL,
	dismissed_at	timestamptz,
	CONSTRAINT idem_quarantine_pkey
		PRIMARY KEY (consumer_id, message_id, fingerprint)
) USING heap;
COMMENT ON TABLE idem_quarantine IS
'deliveries whose fingerprint differs from the record''s, counted; also dead letters of older versions, with an empty fingerprint, until they move to idem_letter. Read idem_attention. A row is deleted two retentions after it was settled';
SELECT pg_catalog.pg_extension_config_dump('idem_quarantine', '');

CREATE INDEX idem_quarantine_letters ON idem_quarantine (consumer_id, last_at)
	WHERE fingerprint OPERATOR(pg_catalog.=) ''::pg_catalog.bytea;
