-- See schema/30_state.sql.
ALTER TABLE idem_ring SET (autovacuum_enabled = off, toast.autovacuum_enabled = on);
