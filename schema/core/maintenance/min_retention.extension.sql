--
-- What this edition provides for schema/core/maintenance/min_retention.shared.sql
--
CREATE FUNCTION idem_inbox_private._idem_lock_min_retention() RETURNS interval LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	-- The lock is the one that maintenance takes.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(ARRAY[home || '.idem_ring', home || '.idem_manifest']::regclass[]);
	RETURN idem_inbox_private._idem_min_retention();
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_lock_min_retention() FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_replace_min_retention(minimum interval) RETURNS void
	AS 'MODULE_PATHNAME', 'idem_replace_min_retention' LANGUAGE C VOLATILE PARALLEL UNSAFE;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_replace_min_retention(interval) FROM PUBLIC;

CREATE FUNCTION idem_inbox_private._idem_store_min_retention(minimum interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	before interval := idem_inbox_private._idem_retention();
BEGIN
	PERFORM idem_inbox_private._idem_replace_min_retention(minimum);
	-- A load can have brought a minimum that no step has stored yet.  Its removal must shorten nothing.
	IF minimum >= before OR idem_inbox_private._idem_retention() < before THEN
		PERFORM idem_inbox_private._idem_store_retention(GREATEST(minimum, before));
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_store_min_retention(interval) FROM PUBLIC;
