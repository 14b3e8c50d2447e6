--
-- The view idem_inbox
--
-- A view whose output changes while a statement runs cannot be joined by an
-- index: PostgreSQL computes all of it first. So this promises not to, and for
-- the state of a lease either moment is right.
CREATE FUNCTION idem_clock() RETURNS timestamptz
	AS 'clock_timestamp' LANGUAGE internal STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_clock() IS
'the current time, for the view idem_inbox';

-- Every record, for people. A completed_at of -infinity marks a placeholder,
-- which holds a key's place while the ring turns and is no record; infinity
-- marks what is left of an attempt that was given up: its number.
CREATE VIEW idem_inbox AS
	SELECT r.message_id::idem_id AS message_id,
		   c.name AS consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   r.lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result
	FROM (SELECT * FROM idem_generation_1
		  UNION ALL
		  SELECT * FROM idem_generation_2
		  UNION ALL
		  SELECT * FROM idem_generation_3
		  UNION ALL
		  SELECT * FROM idem_kept) r
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
	WHERE r.completed_at IS NULL
	   OR r.completed_at OPERATOR(pg_catalog.>) '-infinity'::pg_catalog.timestamptz;
COMMENT ON VIEW idem_inbox IS
'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; filter on message_id and consumer to use the index';
