--
-- The state of maintenance
--
-- One row at most.  The script inserts none, so that a restored dump brings its
-- own.  Columns without a comment exist only for dumps of older versions.  The
-- fill factor has old row versions pruned early, which keeps page images small.
--
-- Autovacuum takes the lock that a step needs, and would keep it while it waits for
-- an uncommitted GRANT.  So maintenance vacuums this table itself.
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
	packing_table	int2,
	packing_block	int8,
	vacuum_after	xid8,
	due_in			interval,
	configured_retention interval,
	last_segment_id	int8,
	packed_records	int8,
	CHECK (NOT (next_open AND previous_sealed))
) USING heap WITH (fillfactor = 10, autovacuum_enabled = off, toast.autovacuum_enabled = on);
COMMENT ON TABLE idem_ring IS
'the state of maintenance, one row; every change of history updates it';
COMMENT ON COLUMN idem_ring.counted_at IS
'when maintenance last ran';
COMMENT ON COLUMN idem_ring.skipped IS
'how far the inbox''s clock is behind the system clock';
COMMENT ON COLUMN idem_ring.turned_at IS
'moments at which time had been skipped, and in turned_skipped how much by then';
COMMENT ON COLUMN idem_ring.current_age IS
'time counted since the inbox was last empty; no record counts as older';
COMMENT ON COLUMN idem_ring.previous_age IS
'time counted since history was last vacuumed and settled entries trimmed';
COMMENT ON COLUMN idem_ring.packing_table IS
'the table that is being packed: 1 to 3 for a generation, 4 for idem_kept, 5 for idem_record';
COMMENT ON COLUMN idem_ring.packing_block IS
'the block of that table at which packing continues';
COMMENT ON COLUMN idem_ring.vacuum_after IS
'the first transaction whose deleted rows have yet to be vacuumed';
COMMENT ON COLUMN idem_ring.sealed_at IS
'when maintenance last took a lock to shrink idem_record';
COMMENT ON COLUMN idem_ring.due_in IS
'time from the last run to the next step; negative while that is overdue';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only idem_set_retention() shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.last_segment_id IS
'the highest id that a segment or group has had';
COMMENT ON COLUMN idem_ring.packed_records IS
'how many records history had when this row was written; a subscriber compares it with its own';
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

-- A restore brings its own state, though maintenance may have come by first.
CREATE FUNCTION idem_replace_ring() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_replace_ring() IS
'internal: a trigger that replaces the existing row with an inserted one';
REVOKE ALL ON FUNCTION idem_replace_ring() FROM PUBLIC;

CREATE TRIGGER idem_replace_ring
	BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
	FOR EACH ROW EXECUTE FUNCTION idem_replace_ring();
ALTER TABLE idem_ring ENABLE ALWAYS TRIGGER idem_replace_ring;
