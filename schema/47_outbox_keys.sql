--
-- Ordering keys and leases of outgoing messages; see schema/shared
--
ALTER TABLE idem_outbox
	ADD COLUMN ordering_key text COLLATE "C",
	ADD COLUMN place int8,
	ADD COLUMN leased_until timestamptz,
	ADD COLUMN tries int4;
COMMENT ON COLUMN idem_outbox.place IS 'ascends within an ordering key; 0 once the message has been taken, so that it stays first';
COMMENT ON COLUMN idem_outbox.leased_until IS
'the end of its latest lease, if it was taken as the only message of its queue';
COMMENT ON COLUMN idem_outbox.tries IS 'how often it was taken; unlike failures, this never decreases';

-- Taking a message adds a second entry to these indexes.  Without room for it, a backlog's
-- pages would be searched for dead entries, deduplicated and split while it drains.
ALTER INDEX idem_outbox_pkey SET (fillfactor = 45);
ALTER INDEX idem_outbox_claim SET (fillfactor = 45);
ALTER INDEX idem_outbox_age SET (fillfactor = 45);

CREATE INDEX idem_outbox_ordered ON idem_outbox (consumer_id, ordering_key, place)
	WHERE ordering_key IS NOT NULL;

-- The expression is _idem_is_effect().
CREATE INDEX idem_outbox_route ON idem_outbox
	(consumer_id, ((jsonb_typeof(headers -> '$idem_send' -> 'idempotency_key') = 'string') IS TRUE),
	 destination COLLATE "C", due_at, stored_at)
	WHERE held IS NULL AND parked IS NULL;

CREATE FUNCTION idem_enqueue(
	sender text, destination text, body bytea, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) IS
'stores an outgoing message without a claim, and returns its id; those with the same ordering_key leave in order';
REVOKE ALL ON FUNCTION idem_enqueue(text, text, bytea, jsonb, text) FROM PUBLIC;

CREATE FUNCTION idem_enqueue_text(
	sender text, destination text, body text, headers jsonb DEFAULT NULL, ordering_key text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) IS
'as idem_enqueue(), with a body that is stored in UTF-8';
REVOKE ALL ON FUNCTION idem_enqueue_text(text, text, text, jsonb, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_lease(
	sender text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes int8 DEFAULT 16777216,
	destinations text[] DEFAULT NULL, excluded text[] DEFAULT NULL, effects bool DEFAULT false,
	OUT id uuid, OUT try int4, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT ordering_key text, OUT message_id text, OUT stored_at timestamptz, OUT failures int4, OUT error text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) IS
'leases due messages, at most one of each queue; commit, publish them in any order, then call idem_sent() or idem_unsent_report()';
REVOKE ALL ON FUNCTION idem_unsent_lease(text, int4, interval, interval, int8, text[], text[], bool) FROM PUBLIC;

CREATE FUNCTION idem_unsent_renew(sender text, ids uuid[], tries int4[], lease interval DEFAULT '1 min')
	RETURNS uuid[]
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) IS
'extends the leases of these tries, and returns the ids that the caller still holds';
REVOKE ALL ON FUNCTION idem_unsent_renew(text, uuid[], int4[], interval) FROM PUBLIC;

CREATE FUNCTION idem_unsent_release(sender text, ids uuid[], tries int4[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_release(text, uuid[], int4[]) IS
'gives leases back without counting a failure, and returns how many';
REVOKE ALL ON FUNCTION idem_unsent_release(text, uuid[], int4[]) FROM PUBLIC;

CREATE FUNCTION idem_unsent_report(
	sender text, id uuid, try int4, reason text, retry bool DEFAULT true, after interval DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) IS
'ends a lease with a failure, and schedules the next try or parks the message; false if the try is no longer current';
REVOKE ALL ON FUNCTION idem_unsent_report(text, uuid, int4, text, bool, interval) FROM PUBLIC;

CREATE FUNCTION idem_unsent_age(sender text) RETURNS interval
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_unsent_age(text) IS
'the age of a sender''s oldest unsent message; zero if it has none, and NULL if it is not registered';
REVOKE ALL ON FUNCTION idem_unsent_age(text) FROM PUBLIC;
