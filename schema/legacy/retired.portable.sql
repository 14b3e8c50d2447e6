---- Stubs of the functions that have been removed
--
-- An update must replace their old bodies, and users' views and grants may depend on them.

-- Not 42501 or 42883, which the packages of 1.x take as a reason to stop retrying.
CREATE OR REPLACE FUNCTION @schema@._idem_refuse_retired(name text, successor text)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	RAISE feature_not_supported USING MESSAGE = format('%s() has been removed', name),
		HINT = format('Use %s() instead.', successor);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_retry_next(
	consumer text, how_many int DEFAULT 10,
	OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb, OUT failures int, OUT reason text)
RETURNS SETOF record ROWS 10 LANGUAGE plpgsql @definer@ AS $$
BEGIN
	PERFORM @schema@._idem_refuse_retired('idem_retry_next', 'idem_retry_take');
END $$;

-- In SQL, because PL/pgSQL refuses an argument and a result column of the same name.
CREATE OR REPLACE FUNCTION @schema@.idem_unsent(
	message_id anycompatible, consumer text, OUT id uuid, OUT destination text, OUT body bytea,
	OUT headers jsonb, OUT message_id text, OUT stored_at timestamptz)
RETURNS SETOF record ROWS 1 LANGUAGE sql @definer@ AS $$
	SELECT NULL::uuid, NULL::text, NULL::bytea, NULL::jsonb, NULL::text, NULL::timestamptz
	WHERE @schema@._idem_refuse_retired('idem_unsent', 'idem_unsent_ready')
$$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_next(
	consumer text, how_many int DEFAULT 100, older_than interval DEFAULT '1 min',
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz)
RETURNS SETOF record ROWS 100 LANGUAGE plpgsql @definer@ AS $$
BEGIN
	PERFORM @schema@._idem_refuse_retired('idem_unsent_next', 'idem_unsent_take');
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_resolve(message_id anycompatible, consumer text, action text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_refuse_retired('idem_resolve', 'idem_settle');
END $$;
