--
-- Maintenance
--
CREATE FUNCTION idem_maintain() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_maintain() IS
'takes one maintenance step and says which: opened (the next generation, or the table of records that are kept longer), sealed (the current one), filtered (a step was taken to build the filter of the sealed generation), moved (a batch of records that outlive the sealed generation), emptied (the sealed generation), expired (a part of the records that are kept longer: those whose time is over were deleted), waiting (a step is due, but a transaction or a lock is in its way), nothing (no step is due). Waits for nobody; in a transaction block it takes one step, whose locks last until the block ends. For those who cannot preload the worker. Error: 25006 when read-only';
REVOKE ALL ON FUNCTION idem_maintain() FROM PUBLIC;

CREATE FUNCTION idem_next_step(
	OUT step text, OUT generation int4, OUT due_in interval,
	OUT older_than xid8, OUT snapshots bool
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_next_step() IS
'the maintenance step that comes next: open, seal or empty; the number of the generation that it changes; how long until it is due by age; and, if it waits for transactions, the id that they are older than, and whether their snapshots matter';
REVOKE ALL ON FUNCTION idem_next_step() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_next_step() TO pg_monitor;
