--
-- The view idem_inbox
--
-- A view whose output changes while a statement runs cannot be joined by an
-- index: PostgreSQL computes all of it first. So this promises not to, and for
-- the state of a lease either moment is right.
CREATE FUNCTION idem_clock() RETURNS timestamptz
	AS 'clock_timestamp' LANGUAGE internal STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_clock() IS
'internal: the current time, for the view idem_inbox';

CREATE FUNCTION idem_records_handler() RETURNS fdw_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_records_handler() IS
'internal: the foreign-data wrapper behind the view idem_inbox';
REVOKE ALL ON FUNCTION idem_records_handler() FROM PUBLIC;
CREATE FOREIGN DATA WRAPPER idem_records HANDLER idem_records_handler;
CREATE SERVER idem_records FOREIGN DATA WRAPPER idem_records;

CREATE FOREIGN TABLE idem_all_records (
	received_at		timestamptz,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer		text COLLATE "C",
	attempt			int4,
	message_id		idem_id,
	fingerprint		bytea,
	detail			jsonb
) SERVER idem_records;
COMMENT ON FOREIGN TABLE idem_all_records IS
'the records in this database''s tables and history; read the view idem_inbox';

CREATE VIEW idem_inbox AS
	SELECT r.message_id,
		   r.consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL AND r.lease_until OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'stored'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   CASE WHEN r.completed_at IS NULL THEN r.lease_until END AS lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result,
		   (r.completed_at IS NOT NULL AND r.lease_until OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz) IS TRUE AS dead_letter
	FROM idem_all_records r;
COMMENT ON VIEW idem_inbox IS
'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; a condition on message_id avoids reading all of them';
