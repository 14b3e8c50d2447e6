--
-- The first content under an id stands, and an operator can adopt a mismatch instead.
--
-- @lock idem_attention

-- @shared letter/closing.shared.sql

-- @shared letter/failing.shared.sql

-- @shared letter/receiving.shared.sql

-- @shared letter/decisions.shared.sql

-- @shared inbox/settling.shared.sql

-- @shared watch/attention.shared.sql

DROP FUNCTION idem_inbox_private._idem_close_processed_mismatch(pg_catalog.int4, pg_catalog.text, pg_catalog.bytea);
