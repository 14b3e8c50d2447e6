--
-- Stubs of the functions that have been removed.  A dump grants on functions by name, so
-- restoring it would fail without them.  Their symbols are in src/legacy/retired.c.
--
CREATE FUNCTION idem_retry_next(
	consumer text, how_many int4 DEFAULT 10,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb, OUT failures int4, OUT reason text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10;
COMMENT ON FUNCTION idem_retry_next(text, int4) IS
'internal: removed, and raises 0A000; use idem_retry_take()';
REVOKE ALL ON FUNCTION idem_retry_next(text, int4) FROM PUBLIC;

CREATE FUNCTION idem_unsent(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'internal: removed, and raises 0A000; use idem_unsent_ready()';
REVOKE ALL ON FUNCTION idem_unsent(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_next(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'internal: removed, and raises 0A000; use idem_unsent_take()';
REVOKE ALL ON FUNCTION idem_unsent_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_resolve(message_id anycompatible, consumer text, action text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'internal: removed, and raises 0A000; use idem_settle()';
REVOKE ALL ON FUNCTION idem_resolve(anycompatible, text, text) FROM PUBLIC;

CREATE FUNCTION idem_filter_rows(
	OUT generation int4, OUT state text, OUT bytes int8
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_rows() IS
'internal: removed, and raises 0A000; use the view idem_segments';
REVOKE ALL ON FUNCTION idem_filter_rows() FROM PUBLIC;

CREATE FUNCTION idem_filter_denies(
	generation int4, consumer text, message_id anycompatible
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_filter_denies_sql'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'internal: removed, and raises 0A000; use idem_seen()';
REVOKE ALL ON FUNCTION idem_filter_denies(int4, text, anycompatible) FROM PUBLIC;

-- The private functions of version 1.3, which its dumps name after GRANT ... ON ALL FUNCTIONS.
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	body pg_catalog.text := $body$BEGIN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied for an internal function';
	END$body$;
	stub pg_catalog.text;
	grantees pg_catalog.text;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';
	FOREACH stub IN ARRAY ARRAY[
		'_idem_adopt_letter(int, text)',
		'_idem_adopt_letters(int, text[])',
		'_idem_adopt_record(int, text, timestamptz)',
		'_idem_adopt_some_letters(int, int)',
		'_idem_as_payload(bytea)',
		'_idem_blocks(timestamptz, bool)',
		'_idem_change_mark(int, text, text)',
		'_idem_check_entry(text, text)',
		'_idem_close_letter(int, text, bytea, bool)',
		'_idem_dismiss_all_letters(int)',
		'_idem_dismiss_letters(int, text[])',
		'_idem_dismiss_listed_unsent(int, text)',
		'_idem_dismiss_mismatch(int, text, bytea)',
		'_idem_exact(interval)',
		'_idem_keep_mismatch(int, text, jsonb, bytea, jsonb, bytea, bytea)',
		'_idem_messages(uuid[])',
		'_idem_next_delay(interval)',
		'_idem_queue(int, text, text, bigint)',
		'_idem_ready(int, text)',
		'_idem_reopen_letter(int, text)',
		'_idem_replay(int, text[], timestamptz)',
		'_idem_replay_letters(int, text[], timestamptz)',
		'_idem_replay_unsent(uuid[])',
		'_idem_require(bool, text, text, text)',
		'_idem_retry_next(int, int)',
		'_idem_retry_until(timestamptz)',
		'_idem_settle(int, text, text, text)',
		'_idem_settle_letter(int, text, text)',
		'_idem_store_letter(int, text, text, jsonb, bytea, jsonb, bytea, bool, bool)',
		'_idem_take(int, int, interval, interval, bigint)',
		'_idem_take_round(int, int, timestamptz, interval, bigint)',
		'_idem_unsent_fail(int, uuid, text, bool)',
		'_idem_wake(int, text, text)']
	LOOP
		stub := home || '.' || stub;
		EXECUTE format('CREATE FUNCTION %s RETURNS void LANGUAGE plpgsql '
					   'SET search_path = pg_catalog, pg_temp AS %L', stub, body);
		EXECUTE format('COMMENT ON FUNCTION %s IS %L', stub, 'unused; dumps of version 1.3 name it');

		SELECT concat_ws(', ', 'PUBLIC', string_agg(a.grantee::regrole::text, ', ')) INTO grantees
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.oid = stub::regprocedure AND a.grantee NOT IN (0, p.proowner);
		EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', stub, grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$$;
