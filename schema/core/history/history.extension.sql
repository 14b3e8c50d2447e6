--
-- Packed records; see src/STORAGE.md
--
-- pg_dump orders tables by name, so a restore brings a segment's blocks and
-- filter before the segment, and all of them before idem_record.
--
CREATE TABLE idem_history_block (
	segment_id		int8 NOT NULL,
	first_hash		int8 NOT NULL,
	last_hash		int8 NOT NULL,
	written_by		xid NOT NULL,
	committed_by	xid NOT NULL,
	data			bytea NOT NULL,
	CONSTRAINT idem_history_block_pkey PRIMARY KEY (segment_id, last_hash)
) USING heap WITH (toast_tuple_target = 8160, autovacuum_vacuum_insert_threshold = -1);
COMMENT ON TABLE idem_history_block IS
'packed records, about a page of them per row; read the view idem_inbox';
SELECT pg_catalog.pg_extension_config_dump('idem_history_block', '');

CREATE TABLE idem_history_filter (
	segment_id		int8 NOT NULL,
	part			int4 NOT NULL,
	checksum		int4 NOT NULL,
	bits			bytea NOT NULL,
	CONSTRAINT idem_history_filter_pkey PRIMARY KEY (segment_id, part)
) USING heap WITH (toast_tuple_target = 8160, autovacuum_vacuum_insert_threshold = -1);
COMMENT ON TABLE idem_history_filter IS
'the Bloom filters of segments and their groups';
SELECT pg_catalog.pg_extension_config_dump('idem_history_filter', '');

-- A row is a segment, or a group of segments if records is NULL.  parent_id is a segment's group.
CREATE TABLE idem_history_segment (
	segment_id		int8 CONSTRAINT idem_history_segment_pkey PRIMARY KEY,
	parent_id		int8,
	records			int8,
	filter_keys		int8 NOT NULL,
	lowest_id		int8 NOT NULL,
	highest_id		int8 NOT NULL,
	packed_at		timestamptz NOT NULL,
	highest_consumer int8,
	oldest			int8,
	newest			int8,
	bytes			int8,
	consumer_ids	int4[],
	consumer_oldest	int8[],
	first_received	int8,
	last_received	int8
) USING heap;
COMMENT ON TABLE idem_history_segment IS
'the segments of history and, without records, their groups; read the view idem_segments';
COMMENT ON COLUMN idem_history_segment.packed_at IS
'all other times of the segment are stored as microseconds from this one';
SELECT pg_catalog.pg_extension_config_dump('idem_history_segment', '');

CREATE TRIGGER idem_invalidate
	AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON idem_history_segment
	FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();
CREATE TRIGGER idem_invalidate_row
	AFTER INSERT OR UPDATE OR DELETE ON idem_history_segment
	FOR EACH ROW EXECUTE FUNCTION idem_invalidate();
ALTER TABLE idem_history_segment ENABLE REPLICA TRIGGER idem_invalidate_row;

CREATE VIEW idem_segments AS
	SELECT s.segment_id, s.parent_id AS group_id, s.packed_at, s.records, s.bytes,
		   pg_catalog.cardinality(s.consumer_ids) AS consumers,
		   c.elapsed OPERATOR(pg_catalog.-) (s.newest OPERATOR(pg_catalog.*) c.unit) AS min_age,
		   c.elapsed OPERATOR(pg_catalog.-) (s.oldest OPERATOR(pg_catalog.*) c.unit) AS max_age
	FROM idem_history_segment s
		 LEFT JOIN idem_ring r ON true,
		 LATERAL (VALUES (r.counted_at OPERATOR(pg_catalog.-) s.packed_at OPERATOR(pg_catalog.-) r.skipped,
						  '1 microsecond'::pg_catalog.interval)) c(elapsed, unit)
	WHERE s.records IS NOT NULL;
COMMENT ON VIEW idem_segments IS
'the segments of packed records: how many records and consumers each has, its size when it was written, the group it belongs to, and the ages of its records at the last maintenance run';
GRANT SELECT ON idem_segments TO pg_monitor;
