--
-- idem_attention suggests 'dismiss' for a dead-lettered stream position, which
-- cannot be forgotten.
--
CREATE OR REPLACE VIEW idem_attention AS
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
	FROM (SELECT * FROM idem_generation_1 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT * FROM idem_generation_2 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT * FROM idem_generation_3 WHERE completed_at IS NULL) r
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
	WHERE q.dismissed_at IS NULL;

