--
-- The schema of the private functions, and how they reach the tables
--
-- Those functions run as the extension's owner, and PL/pgSQL looks their names up when
-- they run.  The inbox's schema is no safe place for that: it can be renamed, and in
-- the search_path other roles' overloads would be candidates.  So they have a schema of
-- their own, and reach the tables through views, which are bound at installation.
--
-- Tools such as Rails' schema.rb create every schema that they have seen, empty.
DROP SCHEMA IF EXISTS idem_inbox_private;
CREATE SCHEMA idem_inbox_private;
COMMENT ON SCHEMA idem_inbox_private IS 'internal to idem_inbox; do not rename it or grant on it';

CREATE VIEW idem_inbox_private._idem_consumer AS
SELECT consumer_id, name, first_delay, longest_delay, give_up_after, owner FROM idem_consumer;

CREATE VIEW idem_inbox_private._idem_letter AS
SELECT settled_at, first_at, last_at, due_at, retry_until, delay, deliveries, failures,
	   consumer_id, superseded, message_id, kind, reason, role, application_name, client_addr,
	   fingerprint, offered, headers, payload, body,
	   received, leased_until, unreported, pending, stale, corrected, settled_as, cause,
	   key, place, held, ctid
FROM idem_letter;

CREATE VIEW idem_inbox_private._idem_wakeup AS
SELECT noted_at, place, id, consumer_id, vacant, key, ctid FROM idem_wakeup;

CREATE VIEW idem_inbox_private._idem_quarantine AS
SELECT consumer_id, message_id, fingerprint, known_fingerprint, deliveries, first_at, last_at,
	   delivered_to, dismissed_at
FROM idem_quarantine;

CREATE VIEW idem_inbox_private._idem_outbox AS
SELECT stored_at, id, consumer_id, message_id, destination, headers, body, stream, stream_position,
	   due_at, retry_until, delay, failures, taken, parked, error, held, cause,
	   ordering_key, place, leased_until, tries, ctid
FROM idem_outbox;

CREATE VIEW idem_inbox_private._idem_resolution AS
SELECT resolved_at, consumer, message_id FROM idem_resolution;

CREATE FUNCTION idem_inbox_private._idem_require_usable() RETURNS void
	AS 'MODULE_PATHNAME', 'idem_require_usable' LANGUAGE C VOLATILE PARALLEL UNSAFE;

-- A SECURITY DEFINER function begins with the function above or one of these two; see src/core/table/owner.c.
-- It must be in PL/pgSQL, because a function in SQL plans all its statements first, which can run code.
CREATE FUNCTION idem_inbox_private._idem_require_own_code() RETURNS void
	AS 'MODULE_PATHNAME', 'idem_require_own_code' LANGUAGE C VOLATILE PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_require_own_tables(written regclass[]) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_require_own_tables' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

CREATE FUNCTION idem_inbox_private._idem_hazards(role oid)
	RETURNS TABLE (object text, reason text, statement text)
	AS 'MODULE_PATHNAME', 'idem_hazards' LANGUAGE C VOLATILE STRICT PARALLEL UNSAFE;

-- The tables and sequences.
CREATE FUNCTION idem_inbox_private._idem_tables() RETURNS regclass[] LANGUAGE sql STABLE AS $$
	SELECT extconfig::regclass[] FROM pg_extension WHERE extname = 'idem_inbox'
$$;
