-- A full inbox and its two baselines, on a simulated clock.  :rows messages
-- arrive in one retention period of 14 days, and :kind is their id function.
-- If :fingerprint is true, each has one of 16 bytes.
SET client_min_messages = error;
DROP EXTENSION IF EXISTS idem_inbox CASCADE;
DROP TABLE IF EXISTS plain_inbox, tuned_inbox;
DROP SCHEMA IF EXISTS portable CASCADE;
CREATE EXTENSION idem_inbox;
SELECT idem_register('inventory.reserve-stock'), idem_maintain() \g /dev/null

-- The hash folds its argument to 32 bits, so the upper half goes into the seed.
CREATE OR REPLACE FUNCTION uuid4_of(i bigint) RETURNS uuid LANGUAGE sql IMMUTABLE
	RETURN encode(int8send(hashint8extended(i, 1 - (i >> 32))) ||
				  int8send(hashint8extended(i, 2 + (i >> 32))), 'hex')::uuid;
CREATE OR REPLACE FUNCTION uuid7_of(i bigint) RETURNS uuid LANGUAGE sql IMMUTABLE
	RETURN encode(int8send((1764547200000 + i * 1209600000 / :rows) << 16 | 28672 | (hashint8(i) & 4095)) ||
				  int8send(hashint8extended(i, 2)), 'hex')::uuid;
CREATE OR REPLACE FUNCTION id(i bigint) RETURNS uuid LANGUAGE sql IMMUTABLE
	RETURN :"kind"(i);
CREATE OR REPLACE FUNCTION fingerprint_of(i bigint) RETURNS bytea LANGUAGE sql IMMUTABLE
	RETURN CASE WHEN :fingerprint THEN decode(md5(i::text), 'hex') END;
CREATE OR REPLACE FUNCTION duration(messages bigint) RETURNS interval LANGUAGE sql IMMUTABLE
	RETURN make_interval(secs => messages * 1209600.0 / :rows);
CREATE OR REPLACE FUNCTION arrival(i bigint) RETURNS timestamptz LANGUAGE sql STABLE
	RETURN timestamptz '2025-12-01 00:00+00' + duration(i);

-- Advances the inbox's clock.  Unlike idem_age(), this rewrites no records.  The clock
-- remembers so many earlier calls, which must span the half hour after which rows are packed.
CREATE OR REPLACE PROCEDURE pass(elapsed interval, marks int DEFAULT 8) LANGUAGE sql AS $$
	LOCK idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
	UPDATE idem_ring
	SET skipped = skipped - elapsed, current_age = current_age + elapsed, previous_age = previous_age + elapsed,
		turned_at = turned_at[cardinality(turned_at) - marks:] || clock_timestamp(),
		turned_skipped = turned_skipped[cardinality(turned_at) - marks:] || (skipped - elapsed)
$$;

CREATE OR REPLACE PROCEDURE maintain() LANGUAGE plpgsql AS $$
BEGIN
	WHILE idem_maintain() NOT IN ('nothing', 'waiting') LOOP
		COMMIT;
	END LOOP;
	COMMIT;
END
$$;

-- Fills the inbox in segments of the size that this rate leads to.  The times
-- within a segment are spread as in production, which decides their encoding.
CREATE OR REPLACE PROCEDURE fill_inbox(total bigint, in_14_days bigint DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	size bigint := least(100000, greatest(500, coalesce(in_14_days, total) / (14 * 48)));
BEGIN
	FOR low IN 1 .. total BY size LOOP
		CALL pass(duration(size));
		INSERT INTO idem_record (received_at, completed_at, consumer_id, message_id, fingerprint)
		SELECT t, t, 1, id(i)::text, fingerprint_of(i)
		FROM generate_series(low, least(total, low + size - 1)) i,
			 LATERAL (VALUES (now() + duration(i - low))) v(t);
		COMMIT;
		PERFORM idem_pack();
		COMMIT;
		CALL maintain();
	END LOOP;
END
$$;

CREATE OR REPLACE PROCEDURE fill_portable(total bigint) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM portable.idem_register('inventory.reserve-stock');
	INSERT INTO portable.idem_record (
		written_at, received_at, completed_at, consumer_id, claim_number, message_id, fingerprint)
	SELECT arrival(i), arrival(i), arrival(i), 1, 1, id(i)::text, fingerprint_of(i)
	FROM generate_series(1, total) i;
END
$$;

-- The portable edition goes by the real clock, so the retention is set to reach that time.
CREATE OR REPLACE PROCEDURE sweep_portable(expired_until timestamptz) LANGUAGE plpgsql AS $$
BEGIN
	UPDATE portable.idem_setting SET retention = now() - expired_until;
	DELETE FROM portable.idem_sweep;
	WHILE portable.idem_maintain() = 'expired' LOOP
		COMMIT;
	END LOOP;
	COMMIT;
END
$$;

-- The last column of a baseline, if it has that.
CREATE OR REPLACE FUNCTION fingerprint_column() RETURNS text LANGUAGE sql
	RETURN CASE WHEN :fingerprint THEN ', fingerprint_of(i) AS fingerprint' END;

-- Indexes that have grown by random inserts are about 70% full.
CREATE OR REPLACE PROCEDURE fill_tuned(total bigint, fill int) LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('CREATE TABLE tuned_inbox AS
		SELECT id(i), arrival(i) AS received_at, 1::smallint AS consumer %s FROM generate_series(1, %s::bigint) i',
		fingerprint_column(), total);
	EXECUTE format('ALTER TABLE tuned_inbox ADD PRIMARY KEY (consumer, id) WITH (fillfactor = %s)', fill);
	ALTER INDEX tuned_inbox_pkey RESET (fillfactor);
	CREATE INDEX ON tuned_inbox USING brin (received_at) WITH (autosummarize = on);
END
$$;

CREATE OR REPLACE PROCEDURE fill_plain(total bigint, fill int) LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('CREATE TABLE plain_inbox AS
		SELECT id(i)::text AS message_id, text %L AS consumer, arrival(i) AS received_at %s
		FROM generate_series(1, %s::bigint) i', 'inventory.reserve-stock', fingerprint_column(), total);
	EXECUTE format('ALTER TABLE plain_inbox ADD PRIMARY KEY (message_id, consumer) WITH (fillfactor = %s)', fill);
	ALTER INDEX plain_inbox_pkey RESET (fillfactor);
	CREATE INDEX ON plain_inbox (received_at);
END
$$;
