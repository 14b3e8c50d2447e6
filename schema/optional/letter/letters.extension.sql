--
-- Dead letters
--
-- A row is in the first of these states that fits:
--
--     earlier content   superseded > 0.  A correction has replaced it, and it has no schedule.
--     settled           settled_at is set, and settled_as says how.
--     leased            leased_until is set.  A try was taken and has not been reported.  Once
--                       the lease has ended, it is retried at due_at, or parked if that is NULL.
--     parked            due_at is NULL.  It waits for an operator.
--     received          received is true, and failures is 0.  It waits for its first try.
--     scheduled         It is retried at due_at.
--
-- An open letter with a key may also be held behind an earlier one.  The query in
-- test/support/letter_states.sql says what the other columns contain in each state.
CREATE TABLE idem_letter (
	settled_at		timestamptz,
	first_at		timestamptz NOT NULL,
	last_at			timestamptz NOT NULL,
	due_at			timestamptz,
	retry_until		timestamptz,
	delay			interval,
	deliveries		int8 NOT NULL,
	failures		int4 NOT NULL,
	consumer_id		int4 NOT NULL,
	superseded		int4 NOT NULL,
	message_id		idem_id COLLATE "C" NOT NULL,
	kind			text NOT NULL,
	reason			text NOT NULL,
	role			text,
	application_name text,
	client_addr		text,
	fingerprint		bytea,
	offered			bytea,
	headers			jsonb,
	payload			jsonb,
	body			bytea,
	received		bool,
	leased_until	timestamptz,
	unreported		int4,
	pending			int4,
	stale			bool,
	corrected		bool,
	settled_as		text,
	cause			text,
	key				text COLLATE "C",
	place			int8,
	held			bool,
	CONSTRAINT idem_letter_pkey PRIMARY KEY (consumer_id, message_id, superseded)
) USING heap;
COMMENT ON TABLE idem_letter IS
'dead letters; read idem_dead_letters or idem_attention. A row is deleted two retentions after it was settled';
COMMENT ON COLUMN idem_letter.due_at IS 'NULL if the letter is parked';
COMMENT ON COLUMN idem_letter.superseded IS '0 for the letter; higher for contents that a later delivery has replaced';
COMMENT ON COLUMN idem_letter.kind IS 'message, attempt or position; only a message is retried';
COMMENT ON COLUMN idem_letter.offered IS 'the fingerprint of the content that was taken last, or first if stale';
COMMENT ON COLUMN idem_letter.received IS 'stored by idem_receive(), and has not failed';
COMMENT ON COLUMN idem_letter.leased_until IS 'when the lease of an unreported idem_retry_take() ends';
COMMENT ON COLUMN idem_letter.unreported IS 'how many tries in a row idem_retry_take() took without a report';
COMMENT ON COLUMN idem_letter.pending IS 'how many tries were taken and not reported, and so may still claim it';
COMMENT ON COLUMN idem_letter.stale IS 'its content was replaced while a try was pending';
COMMENT ON COLUMN idem_letter.corrected IS 'its content is from idem_correct(), so no copy from the broker has it';
COMMENT ON COLUMN idem_letter.settled_as IS 'processed, superseded (other content was processed), dismissed or forgotten; NULL before version 1.4';
COMMENT ON COLUMN idem_letter.cause IS 'idem_cause(reason), stored so that grouping is cheap; NULL before version 1.4';
COMMENT ON COLUMN idem_letter.key IS 'from idem_set_key(); NULL if the letter is unordered';
COMMENT ON COLUMN idem_letter.place IS 'orders the letters of a key';
COMMENT ON COLUMN idem_letter.held IS 'it waits for an earlier letter of its key, whatever due_at says';
SELECT pg_catalog.pg_extension_config_dump('idem_letter', '');

CREATE INDEX idem_letter_next ON idem_letter (consumer_id, due_at, first_at)
	WHERE due_at IS NOT NULL AND settled_at IS NULL AND held IS NOT TRUE;

CREATE INDEX idem_letter_line ON idem_letter (consumer_id, key, held, place)
	WHERE key IS NOT NULL AND settled_at IS NULL;

CREATE FUNCTION idem_fail(
	message_id anycompatible, consumer text, reason text, body bytea,
	headers jsonb DEFAULT NULL, fingerprint bytea DEFAULT NULL, retry bool DEFAULT true
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) IS
'advanced: after a rollback: stores a message as a dead letter that idem_retry_take() offers on a schedule, or parks it if retry is false; for an open letter, updates the reason. False if the message has been processed. Without a body, its next copy is claimed. Errors: 22004 without a reason, 54000 for a body above 16 MB or headers above 1 MB, 55000 for an unfinished attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_fail(anycompatible, text, text, bytea, jsonb, bytea, bool) FROM PUBLIC;

CREATE FUNCTION idem_claim_retry(message_id anycompatible, consumer text, max_wait interval DEFAULT NULL)
	RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_retry(anycompatible, text, interval) IS
'advanced: claims a message whose dead letter is open, else returns duplicate or busy; the commit settles the letter, and a rollback leaves it. Errors: 0A000 for a two-phase attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_retry(anycompatible, text, interval) FROM PUBLIC;
