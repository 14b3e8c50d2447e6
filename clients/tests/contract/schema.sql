-- The runner's role has only the documented grant, and does not have the inbox on its search path.

CREATE ROLE app LOGIN;
CREATE ROLE tenant ROLE app;
SELECT idem_grant('app', 'consumer');
SELECT idem_register('orders', owner => 'app');

CREATE ROLE ops IN ROLE app;
SELECT idem_grant('ops', 'operator');

-- Nothing is retried until a scenario asks for it.
SELECT idem_set_schedule('orders', '1 hour', '1 hour');

SET search_path = public;

-- It has no unique key, so that work that is done twice shows.
CREATE TABLE effect (message_id text NOT NULL, place int GENERATED ALWAYS AS IDENTITY);

CREATE PROCEDURE fail(code text) LANGUAGE plpgsql AS $$
BEGIN
	RAISE 'planned failure' USING ERRCODE = code;
END $$;

CREATE PROCEDURE hang() LANGUAGE sql AS $$
	SELECT pg_sleep(3600);
$$;

CREATE PROCEDURE disconnect() LANGUAGE sql AS $$
	SELECT pg_terminate_backend(pg_backend_pid());
	SELECT pg_sleep(3600);
$$;

-- A statement that is inserted here runs during the COMMIT.
CREATE TABLE at_commit (statement text NOT NULL);
CREATE FUNCTION run_statement() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE NEW.statement;
	RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER run AFTER INSERT ON at_commit
	DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_statement();

GRANT INSERT ON effect, at_commit TO app;
