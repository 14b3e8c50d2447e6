--
-- Mismatches, and the functions that dead-letter a message without a retry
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

CREATE FUNCTION idem_dead(
	message_id anycompatible, consumer text,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'advanced: stores a message as parked, so that its copies are duplicates and idem_attention lists it; false if it already has a record. Errors: 22004 without a reason, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead(anycompatible, text, text, jsonb) FROM PUBLIC;

CREATE FUNCTION idem_dead_attempt(
	message_id anycompatible, consumer text, attempt int4,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'advanced: dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) FROM PUBLIC;

CREATE FUNCTION idem_resolve(message_id anycompatible, consumer text, action text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'superseded: use idem_settle(). Applies complete, abandon, forget or dismiss to whichever entries a message has in idem_attention; true if anything changed';
REVOKE ALL ON FUNCTION idem_resolve(anycompatible, text, text) FROM PUBLIC;

CREATE FUNCTION idem_attention_after() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_attention_after_interval'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem_attention_after() IS
'internal: the setting idem_inbox.attention_after';
REVOKE ALL ON FUNCTION idem_attention_after() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_attention_after() TO pg_monitor;
