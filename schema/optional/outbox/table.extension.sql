--
-- Outgoing messages, stored until they are published
--
-- A message is in the first of these states that fits:
--
--     parked      parked is true, and due_at is infinity.  It waits for an operator.  A take
--                 can park a message in advance of its last try, so a lease may still be running.
--     held        held is true.  It waits for an earlier message of its queue.  A finite due_at is
--                 when a relay checks that again.  Version 1.3 set only due_at, to infinity.
--     new         due_at is NULL.  Its handler may still publish it, and no relay has scheduled it.
--     taken       taken is true.  A relay is publishing it, or has died; it is offered
--                 again at due_at.
--     scheduled   It is offered at due_at, because it has failed, was released or was woken.  A message
--                 with an ordering key or without a claim begins here; the views call it new.
--
-- A published message is deleted.  The flags are true or NULL, and the columns of the
-- schedule are NULL in a new message, so that they cost it nothing.
--
-- The table is normally empty, so vacuum would truncate it on every visit.  That
-- takes an exclusive lock, which stalls senders and cancels queries on standbys.
--
-- Taking a message adds a second entry to the indexes that have a fillfactor.  Without room for
-- it, a backlog's pages would be searched for dead entries, deduplicated and split while it drains.
CREATE TABLE idem_outbox (
	stored_at		timestamptz NOT NULL,
	id				uuid NOT NULL,
	consumer_id		int4 NOT NULL,
	message_id		idem_id COLLATE "C" NOT NULL,
	destination		text NOT NULL,
	headers			jsonb,
	body			bytea,
	stream			text COLLATE "C",
	stream_position	int8,
	due_at			timestamptz,
	retry_until		timestamptz,
	delay			interval,
	failures		int4,
	taken			bool,
	parked			bool,
	error			text,
	held			bool,
	cause			text,
	ordering_key	text COLLATE "C",
	place			int8,
	leased_until	timestamptz,
	tries			int4,
	CONSTRAINT idem_outbox_pkey PRIMARY KEY (id) WITH (fillfactor = 45)
) USING heap WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
COMMENT ON TABLE idem_outbox IS
'messages stored by idem_send() and not yet deleted by idem_sent(), with the id of the claim that sent them; they never expire';
COMMENT ON COLUMN idem_outbox.due_at IS
'when a relay may take it; NULL if it is left to its handler for now, and infinity if it is parked';
COMMENT ON COLUMN idem_outbox.taken IS 'its latest try was counted, and no error has been reported for it';
COMMENT ON COLUMN idem_outbox.held IS 'it waits for an earlier message of its ordering key, stream or claim';
COMMENT ON COLUMN idem_outbox.place IS 'ascends within an ordering key; 0 once the message has been taken, so that it stays first';
COMMENT ON COLUMN idem_outbox.leased_until IS
'the end of its latest lease, if it was taken as the only message of its queue';
COMMENT ON COLUMN idem_outbox.tries IS 'how often it was taken; unlike failures, this never decreases';
SELECT pg_catalog.pg_extension_config_dump('idem_outbox', '');

CREATE INDEX idem_outbox_claim ON idem_outbox (message_id, consumer_id, stored_at) WITH (fillfactor = 45);

CREATE INDEX idem_outbox_age ON idem_outbox (consumer_id, stored_at) WITH (fillfactor = 45);

-- NULLS FIRST gives it an order that idem_outbox_age cannot provide.
CREATE INDEX idem_outbox_new ON idem_outbox (consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL;

CREATE INDEX idem_outbox_next ON idem_outbox (consumer_id, held, due_at)
	WHERE due_at IS NOT NULL AND parked IS NULL;

CREATE INDEX idem_outbox_stream ON idem_outbox (consumer_id, stream, stream_position, stored_at) WHERE stream IS NOT NULL;

CREATE INDEX idem_outbox_ordered ON idem_outbox (consumer_id, ordering_key, place)
	WHERE ordering_key IS NOT NULL;

-- The expression is _idem_is_effect().
CREATE INDEX idem_outbox_route ON idem_outbox
	(consumer_id, ((jsonb_typeof(headers -> '$idem_send' -> 'idempotency_key') = 'string') IS TRUE),
	 destination COLLATE "C", due_at, stored_at)
	WHERE held IS NULL AND parked IS NULL;

-- For _idem_effect_messages().  Only effects have an entry, and it is a hash because a key can be too long for one.
CREATE INDEX idem_outbox_effect ON idem_outbox (hashtext(headers #>> '{$idem_send,idempotency_key}'))
	WHERE headers #>> '{$idem_send,idempotency_key}' IS NOT NULL;
