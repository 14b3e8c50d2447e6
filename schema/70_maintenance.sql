--
-- Maintenance
--
CREATE FUNCTION idem_maintain() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_maintain() IS
'takes one maintenance step and says the last thing it did: vacuumed, merged, expired or packed; else waiting (something is due, but a transaction or a lock is in its way) or nothing. Does not wait; its locks last until the transaction ends. For servers that cannot preload the worker. Error: 25006 when read-only';
REVOKE ALL ON FUNCTION idem_maintain() FROM PUBLIC;

CREATE FUNCTION idem_pack() RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_pack() IS
'packs every completed record now, except those that open transactions hold, and returns how many. Consumers need not stop. Error: 25006 when read-only';
REVOKE ALL ON FUNCTION idem_pack() FROM PUBLIC;

CREATE FUNCTION idem_next_step(
	OUT step text, OUT generation int4, OUT due_in interval,
	OUT older_than xid8, OUT snapshots bool
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_next_step() IS
'for the view idem_generation: the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
REVOKE ALL ON FUNCTION idem_next_step() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_next_step() TO pg_monitor;
