-- What the shared tests call in place of the extension's commands.
CREATE SCHEMA harness;
GRANT USAGE ON SCHEMA harness TO PUBLIC;
ALTER TABLE idem_setting ALTER lease SET DEFAULT '0';

-- CREATE EXTENSION and DROP EXTENSION
CREATE PROCEDURE harness.reset() LANGUAGE sql AS $$
	DELETE FROM idem_record;
	DELETE FROM idem_stream;
	DELETE FROM idem_quarantine;
	DELETE FROM idem_resolution;
	DELETE FROM idem_consumer;
	DELETE FROM idem_setting;
	INSERT INTO idem_setting DEFAULT VALUES;
	SELECT setval('idem_consumer_consumer_id_seq', 1, false);
$$;

-- SET, or RESET if there is no value
CREATE PROCEDURE harness.set(name text, value text DEFAULT NULL) LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('UPDATE public.idem_setting SET %I = %s', name, coalesce(quote_literal(
		CASE name WHEN 'max_result' THEN pg_size_bytes(value)::text ELSE value END), 'DEFAULT'));
END
$$;
