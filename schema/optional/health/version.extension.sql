--
-- The version, and the check "version" of idem_health()
--
CREATE FUNCTION idem_version() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_version() IS
'advanced: the version of the library or of the portable edition; extversion in pg_extension is that of the extension''s SQL objects';
REVOKE ALL ON FUNCTION idem_version() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_version() TO pg_monitor;

CREATE FUNCTION idem_health_version()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	objects text := (SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox');
	library text;
	objects_number int4[];
	library_number int4[];
BEGIN
	EXECUTE format('SELECT %s.idem_version()', home) INTO library;
	objects_number := regexp_match(objects, '^([0-9]+)\.([0-9]+)');
	library_number := regexp_match(library, '^([0-9]+)\.([0-9]+)');

	status := 'ok';
	detail := format('The SQL objects are version %s, and the library is version %s.', objects, library);
	IF objects_number < library_number THEN
		status := 'warning';
		hint := 'ALTER EXTENSION idem_inbox UPDATE;';
	ELSIF objects_number > library_number THEN
		status := 'error';
		hint := format('SELECT %s.idem_version(); -- after installing the new library and restarting the server', home);
	END IF;
	RETURN NEXT;
END
$$;
COMMENT ON FUNCTION idem_health_version() IS
'internal: for idem_health(), whether the SQL objects match the library';
REVOKE ALL ON FUNCTION idem_health_version() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_version() TO pg_monitor;
