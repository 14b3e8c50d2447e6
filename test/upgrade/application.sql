-- What users grant on the extension's objects and build on them.
GRANT USAGE ON SCHEMA :"schema" TO app, delegate;
GRANT EXECUTE ON ALL ROUTINES IN SCHEMA :"schema" TO app WITH GRANT OPTION;
GRANT SELECT ON ALL TABLES IN SCHEMA :"schema" TO app;
GRANT SELECT (message_id, state) ON idem_inbox TO delegate;
GRANT SELECT (current_age, sealed_at) ON idem_ring TO delegate;
GRANT EXECUTE ON FUNCTION idem_seen TO PUBLIC;
REVOKE SELECT ON idem_failing FROM pg_monitor;
SET ROLE app;
GRANT EXECUTE ON FUNCTION idem_claim TO delegate;
RESET ROLE;

CREATE VIEW paid WITH (security_barrier) AS
	SELECT message_id, consumer, result FROM idem_inbox WHERE message_id = 'first-paid';
ALTER VIEW paid OWNER TO app;
CREATE VIEW paid_count AS SELECT count(*) FROM paid;
CREATE VIEW mismatches AS SELECT message_id, deliveries FROM idem_quarantine WHERE fingerprint <> '';
CREATE VIEW rotation AS SELECT current, opened_at FROM idem_ring;
CREATE VIEW generations AS SELECT * FROM idem_generation;
CREATE FUNCTION was_seen(id text DEFAULT 'first-paid') RETURNS bool
	RETURN idem_seen(id, 'ledger');
CREATE PUBLICATION inbox FOR TABLE idem_ring, idem_consumer;

-- Data that looks like a command which the dump filter rewrites.
CREATE TABLE notes AS
	SELECT 'GRANT ALL ON FUNCTION public.idem_seen(message_id text, consumer text) TO app;' AS note;
