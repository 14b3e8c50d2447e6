--
-- One table and packed history.  Nothing is copied here: maintenance drains the
-- old tables.  Their text and filter indexes go with the access methods.
--
DROP ACCESS METHOD idem_filter, idem_text CASCADE;

ALTER TABLE idem_ring
	ADD COLUMN packing_table int2,
	ADD COLUMN packing_block int8,
	ADD COLUMN vacuum_after xid8,
	ADD COLUMN due_in interval,
	SET (fillfactor = 10);
COMMENT ON COLUMN idem_ring.departures IS NULL;
COMMENT ON COLUMN idem_ring.search_phase IS NULL;
COMMENT ON COLUMN idem_ring.look_in_kept IS NULL;
COMMENT ON COLUMN idem_ring.filter_collects IS NULL;
COMMENT ON COLUMN idem_ring.kept_block IS NULL;
COMMENT ON COLUMN idem_ring.reader_round IS NULL;
COMMENT ON COLUMN idem_ring.readers IS NULL;

-- @include 31_record_table.sql
-- @include 32_history.sql
-- @include 33_old_triggers.sql
-- @create idem_records_handler
-- @create DATA WRAPPER idem_records
-- @create idem_records FOREIGN
-- @create TABLE idem_all_records
-- @replace idem_inbox
-- @create idem_pack
-- @comment idem_replace_ring()
-- @comment idem_departures
-- @comment idem_generation_1
-- @comment idem_generation_2
-- @comment idem_generation_3
-- @comment idem_kept
-- @comment idem_text_handler
-- @comment idem_filter_handler
-- @comment idem_filter_rows
-- @comment idem_filter_denies
-- @comment idem_check
-- @comment idem_maintain
-- @comment idem_next_step
-- @comment idem_stats
