--
-- Maintenance
--
CREATE FUNCTION idem_maintain() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_maintain() IS
'advanced: takes one maintenance step without waiting, and returns the last thing it did, or else waiting or nothing. Schedule it where no background worker runs. Error: 25006 when read-only';
REVOKE ALL ON FUNCTION idem_maintain() FROM PUBLIC;

CREATE FUNCTION idem_pack() RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_pack() IS
'advanced: packs every completed record now, except those that open transactions hold, and returns how many; the portable edition packs nothing';
REVOKE ALL ON FUNCTION idem_pack() FROM PUBLIC;

CREATE FUNCTION idem_next_step(
	OUT step text, OUT generation int4, OUT due_in interval,
	OUT older_than xid8, OUT snapshots bool
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_next_step() IS
'internal: for the view idem_generation, the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
REVOKE ALL ON FUNCTION idem_next_step() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_next_step() TO pg_monitor;

CREATE FUNCTION idem_inbox_private._idem_last_error() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_last_error' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_last_error() FROM PUBLIC;

-- no_slot, read_only, foreign_key or other
CREATE FUNCTION idem_inbox_private._idem_last_error_cause() RETURNS text
	AS 'MODULE_PATHNAME', 'idem_last_error_cause' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_last_error_cause() FROM PUBLIC;

-- What stalls maintenance, for idem_generation and idem_health(); see install/privileges.extension.sql.
CREATE FUNCTION idem_inbox_private._idem_stall(
	OUT blocker text, OUT description text, OUT remedy text, OUT is_certain bool, OUT last_error text
) RETURNS record
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM idem_inbox_private._idem_require_own_code();
	SELECT b.*, idem_inbox_private._idem_last_error() INTO blocker, description, remedy, is_certain, last_error
	FROM idem_inbox_private._idem_blocker() b;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_stall() FROM PUBLIC;
