-- The inputs are stored parsed and uncompressed, so that fetching one adds little to a count.
CREATE TABLE input (name text PRIMARY KEY, json jsonb, printed text, body bytea, ids text[]);
ALTER TABLE input
	ALTER json SET STORAGE EXTERNAL, ALTER printed SET STORAGE EXTERNAL,
	ALTER body SET STORAGE EXTERNAL, ALTER ids SET STORAGE EXTERNAL;

-- Each returns a copy in memory, like a client's parameter, and not a TOAST pointer.
CREATE FUNCTION input_json(text) RETURNS jsonb STABLE RETURN (SELECT json #> '{}' FROM input WHERE name = $1);
CREATE FUNCTION input_text(text) RETURNS text STABLE RETURN (SELECT printed || '' FROM input WHERE name = $1);
CREATE FUNCTION input_body(text) RETURNS bytea STABLE RETURN (SELECT body || '' FROM input WHERE name = $1);
CREATE FUNCTION input_ids(text) RETURNS text[] STABLE RETURN (SELECT ids[:] FROM input WHERE name = $1);

-- The outgoing messages that a relay holds.
CREATE TABLE leased (sender text PRIMARY KEY, ids uuid[], tries int[]);
