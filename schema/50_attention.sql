--
-- What needs a person: quarantined deliveries, dead letters, expired leases
--
-- Deliveries with other content than their record's: one row a content. One
-- without a fingerprint is a message that was given up.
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
'deliveries whose fingerprint differs from the record''s, counted, and messages that were given up, with an empty fingerprint; read idem_attention, settle with idem_resolve(). A row is deleted two retentions after it was settled';
SELECT pg_catalog.pg_extension_config_dump('idem_quarantine', '');

CREATE FUNCTION idem_dead(
	message_id anycompatible, consumer text,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'gives a message up that fails every time: from the commit on it is a duplicate, to be acknowledged, and idem_attention lists it with the reason, until somebody settles it with idem_resolve(); false if it has a record already, which stays; reason and payload then go to its open mismatch, if any. payload: to process it later, if the broker will not have it any more. Errors: 22004 without a reason, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead(anycompatible, text, text, jsonb) FROM PUBLIC;

CREATE FUNCTION idem_dead_attempt(
	message_id anycompatible, consumer text, attempt int4,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) FROM PUBLIC;

CREATE VIEW idem_dead_letters AS
	SELECT q.message_id, c.name AS consumer,
		   d.letter OPERATOR(pg_catalog.->>) 'reason' AS error,
		   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
				THEN d.letter OPERATOR(pg_catalog.->) 'payload' END AS payload,
		   q.first_at AS since, q.dismissed_at AS settled_at
	FROM idem_quarantine q
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id,
		 pg_catalog.jsonb_array_elements(COALESCE(q.delivered_to OPERATOR(pg_catalog.->) 'earlier', '[]')
										 OPERATOR(pg_catalog.||) q.delivered_to) d(letter)
	WHERE q.delivered_to OPERATOR(pg_catalog.?) 'reason';
COMMENT ON VIEW idem_dead_letters IS
'dead letters, including those settled in the last two retentions; payload: only for roles that may read idem_quarantine; consumer: NULL once it is unregistered';

CREATE FUNCTION idem_resolve(message_id anycompatible, consumer text, action text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'a person''s decision on what idem_attention lists, recorded with role and time in idem_resolution: complete (the side effect happened), abandon (it certainly did not), forget (process the message again), dismiss (leave it at that: a delivery with other content, or a message that was given up); true if it changed anything. Errors: 22023 for another action, P0002 to complete without a record, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_resolve(anycompatible, text, text) FROM PUBLIC;

CREATE FUNCTION idem_attention_after() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_attention_after_interval'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem_attention_after() IS
'the setting idem_inbox.attention_after';
REVOKE ALL ON FUNCTION idem_attention_after() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_attention_after() TO pg_monitor;

CREATE VIEW idem_attention AS
	WITH home AS (
		SELECT e.extnamespace::pg_catalog.regnamespace AS schema
		FROM pg_catalog.pg_extension e
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
	)
	SELECT CASE
			   WHEN r.lease_until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()
			   THEN 'in progress for long'
			   ELSE 'lease ran out'
		   END AS reason,
		   r.message_id::idem_id AS message_id,
		   c.name AS consumer,
		   r.received_at AS since,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) r.received_at AS age,
		   r.attempt,
		   NULL::int8 AS deliveries,
		   r.detail OPERATOR(pg_catalog.->>) 'role' AS role,
		   r.detail OPERATOR(pg_catalog.->>) 'application_name' AS application_name,
		   r.detail OPERATOR(pg_catalog.->>) 'client_addr' AS client_addr,
		   pg_catalog.format('SELECT %s.idem_resolve(%L, %L, ''complete''); -- or ''abandon'', if it certainly did not happen',
							 home.schema, r.message_id, c.name) AS resolve,
		   NULL::text AS error,
		   NULL::jsonb AS payload
	FROM (SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_record WHERE completed_at IS NULL
		  UNION ALL
		  SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_generation_1 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_generation_2 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_generation_3 WHERE completed_at IS NULL) r
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
	WHERE r.lease_until IS NULL
	   OR r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
	   OR r.received_at OPERATOR(pg_catalog.+) idem_attention_after() OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
	UNION ALL
	SELECT CASE WHEN q.given_up THEN 'given up' ELSE 'mismatch' END,
		   q.message_id, c.name, q.first_at,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) q.first_at,
		   NULL, q.deliveries,
		   q.delivered_to OPERATOR(pg_catalog.->>) 'role',
		   q.delivered_to OPERATOR(pg_catalog.->>) 'application_name',
		   q.delivered_to OPERATOR(pg_catalog.->>) 'client_addr',
		   pg_catalog.format(CASE
								 WHEN q.delivered_to OPERATOR(pg_catalog.?) 'stream' THEN 'SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- to process it, publish it again first'
								 WHEN q.given_up THEN 'SELECT %s.idem_resolve(%L, %L, ''forget''); -- to process it when it is sent again; or ''dismiss'', to leave it at that'
								 ELSE 'SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- or ''forget'', to process the new content'
							 END,
							 home.schema, q.message_id, c.name),
		   q.delivered_to OPERATOR(pg_catalog.->>) 'reason',
		   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
				THEN q.delivered_to OPERATOR(pg_catalog.->) 'payload' END
	FROM (SELECT tableoid, *, fingerprint OPERATOR(pg_catalog.=) '' AS given_up
		  FROM idem_quarantine) q
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id
	WHERE q.dismissed_at IS NULL
	UNION ALL
	SELECT 'unsent', o.message_id, c.name, o.since,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) o.since,
		   NULL, NULL, NULL, NULL, NULL,
		   pg_catalog.format('SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- deletes them; to publish them instead, see idem_unsent()',
							 home.schema, o.message_id, c.name),
		   NULL, NULL
	FROM (SELECT consumer_id, message_id, pg_catalog.min(stored_at) AS since
		  FROM idem_outbox
		  WHERE stored_at OPERATOR(pg_catalog.+) idem_attention_after() OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
		  GROUP BY consumer_id, message_id) o
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) o.consumer_id;
COMMENT ON VIEW idem_attention IS
'what a person should look at: attempts whose lease ran out, attempts in progress for longer than idem_inbox.attention_after, deliveries with other content, messages that were given up (error: why; payload: only for who may read idem_quarantine), unsent messages older than that setting; who claimed or delivered, as of then, and the call that resolves each';
GRANT SELECT ON idem_attention TO pg_monitor;
