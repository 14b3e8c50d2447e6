--
-- The records: the ring's state, its three generations, and what is kept longer
--
-- One row at most. Without a row the ring stands as created: generation 1 is
-- current, nothing is sealed. The install script inserts none, so that a
-- restored dump brings its own.
CREATE TABLE idem_ring (
	only_row		bool CONSTRAINT idem_ring_pkey PRIMARY KEY
					DEFAULT true CHECK (only_row),
	current			int2 NOT NULL DEFAULT 1 CHECK (current BETWEEN 1 AND 3),
	next_open		bool NOT NULL DEFAULT false,
	previous_sealed	bool NOT NULL DEFAULT false,
	look_in_kept	bool NOT NULL DEFAULT false,
	filter_collects	bool NOT NULL DEFAULT false,
	horizon			xid8,
	snapshot_horizon xid8,
	current_age		interval NOT NULL DEFAULT '0',
	previous_age	interval NOT NULL DEFAULT '0',
	skipped			interval NOT NULL DEFAULT '0',
	turned_at		timestamptz[] NOT NULL DEFAULT '{}',
	turned_skipped	interval[] NOT NULL DEFAULT '{}',
	counted_at		timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
	opened_at		timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
	sealed_at		timestamptz,
	departures		int8 NOT NULL DEFAULT 0,
	search_phase	int2 NOT NULL DEFAULT 0 CHECK (search_phase BETWEEN 0 AND 3),
	search_policies	int8 NOT NULL DEFAULT 0,
	search_consumer	int4 NOT NULL DEFAULT 0,
	search_received_at timestamptz,
	search_message_id idem_message_id,
	kept_block		int8 CHECK (kept_block BETWEEN 0 AND 4294967295),
	retention		interval,
	paused			text,
	reader_round	int4,
	readers			int8[],
	configured_retention interval,
	CHECK (NOT (next_open AND previous_sealed))
) USING heap;
COMMENT ON TABLE idem_ring IS
'the state of the ring of generations, one row; written by idem_maintain()';
COMMENT ON COLUMN idem_ring.skipped IS
'time that passed without being counted as age, since the ring began';
COMMENT ON COLUMN idem_ring.turned_at IS
'when the latest turns were, and in turned_skipped what had been skipped by then';
COMMENT ON COLUMN idem_ring.departures IS
'what idem_departures stood at when snapshot_horizon was stored';
COMMENT ON COLUMN idem_ring.search_phase IS
'how far the search for records that outlive the sealed generation has come: 0 not begun, 1 unfinished records, 2 those of consumers that are kept longer, 3 ended; the other search_ columns say to which entry, and by which policies';
COMMENT ON COLUMN idem_ring.look_in_kept IS
'whether claims look into idem_kept, too';
COMMENT ON COLUMN idem_ring.filter_collects IS
'whether all who insert into the sealed generation know that its filter collects';
COMMENT ON COLUMN idem_ring.kept_block IS
'from which block on idem_kept is yet to be looked through for what has expired; NULL: not before the next turn';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored; applies unless idem_inbox.retention is set';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only an explicit idem_inbox.retention shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.reader_round IS
'how many times readers has been filled since snapshot_horizon was stored';
COMMENT ON COLUMN idem_ring.readers IS
'the transactions whose snapshots keep the sealed generation from being emptied';
SELECT pg_catalog.pg_extension_config_dump('idem_ring', '');

CREATE TRIGGER idem_invalidate
	AFTER INSERT OR DELETE OR TRUNCATE
	   OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
	FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();
-- Logical replication fires only row triggers, and only if enabled for it.
CREATE TRIGGER idem_invalidate_row
	AFTER INSERT OR UPDATE OR DELETE ON idem_ring
	FOR EACH ROW EXECUTE FUNCTION idem_invalidate();
ALTER TABLE idem_ring ENABLE REPLICA TRIGGER idem_invalidate_row;

-- A restore brings its own state, though maintenance may have come by first;
-- and a horizon means nothing to those who go by another state.
CREATE FUNCTION idem_replace_ring() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_replace_ring() IS
'trigger: a state that is inserted takes the place of the one that is there, and whoever writes one forgets its horizons';
REVOKE ALL ON FUNCTION idem_replace_ring() FROM PUBLIC;

CREATE TRIGGER idem_replace_ring
	BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
	FOR EACH ROW EXECUTE FUNCTION idem_replace_ring();
ALTER TABLE idem_ring ENABLE ALWAYS TRIGGER idem_replace_ring;

-- Counts the records that leave their generation before it is emptied: a
-- snapshot that was taken before does not see them where they went.
CREATE SEQUENCE idem_departures;
COMMENT ON SEQUENCE idem_departures IS
'counts the records that left their generation before it was emptied; for idem_maintain()';
SELECT pg_catalog.pg_extension_config_dump('idem_departures', '');

-- Column order keeps a plain claim of a UUID at 64 bytes: fixed-width columns
-- first, the nullable ones cost nothing when NULL. Eight columns at most, so
-- that the null bitmap stays inside the 24-byte tuple header.
CREATE TABLE idem_generation_1 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_1_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
CREATE TABLE idem_generation_2 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_2_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
CREATE TABLE idem_generation_3 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_3_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
CREATE INDEX idem_generation_1_unfinished ON idem_generation_1
	(consumer_id, received_at) WHERE completed_at IS NULL;
CREATE INDEX idem_generation_2_unfinished ON idem_generation_2
	(consumer_id, received_at) WHERE completed_at IS NULL;
CREATE INDEX idem_generation_3_unfinished ON idem_generation_3
	(consumer_id, received_at) WHERE completed_at IS NULL;
COMMENT ON TABLE idem_generation_1 IS 'records, a member of the ring; read the view idem_inbox';
COMMENT ON TABLE idem_generation_2 IS 'records, a member of the ring; read the view idem_inbox';
COMMENT ON TABLE idem_generation_3 IS 'records, a member of the ring; read the view idem_inbox';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_1', '');
SELECT pg_catalog.pg_extension_config_dump('idem_generation_2', '');
SELECT pg_catalog.pg_extension_config_dump('idem_generation_3', '');

-- Finished records of consumers that are kept longer, of the generations'
-- shape. They are deleted when they have expired; nothing here is unfinished.
CREATE TABLE idem_kept (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_kept_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_kept IS
'finished records of consumers whose retention is longer than idem_inbox.retention; read the view idem_inbox';
SELECT pg_catalog.pg_extension_config_dump('idem_kept', '');

CREATE INDEX idem_generation_1_text ON idem_generation_1
	USING idem_text ((message_id::text), consumer_id);
CREATE INDEX idem_generation_2_text ON idem_generation_2
	USING idem_text ((message_id::text), consumer_id);
CREATE INDEX idem_generation_3_text ON idem_generation_3
	USING idem_text ((message_id::text), consumer_id);
CREATE INDEX idem_kept_text ON idem_kept
	USING idem_text ((message_id::text), consumer_id);
