---- Finding unsent messages that are due
--
-- These functions lock what they find, skip what others have locked, and return TIDs, which
-- the locks keep valid.  A message that is due need not be first in its queue.

-- Checks a take's arguments, and returns when it should stop holding messages back.  A long
-- backlog is held over several calls, so that a statement_timeout cannot undo that work for ever.
CREATE OR REPLACE FUNCTION @private@._idem_begin_take(
	how_many int, older_than interval, lease interval, max_bytes bigint, longest interval)
RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
	IF num_nulls(how_many, older_than, lease, max_bytes) > 0 THEN
		RAISE null_value_not_allowed USING
			MESSAGE = 'how_many, older_than, lease and max_bytes must not be null',
			HINT = 'Omit them for the defaults.';
	ELSIF least(how_many, max_bytes) <= 0 OR least(older_than, lease) < '0' THEN
		RAISE invalid_parameter_value USING
			MESSAGE = 'how_many and max_bytes must be positive, '
					  'and older_than and lease must not be negative',
			HINT = 'Omit them for the defaults.';
	END IF;
	RETURN clock_timestamp() +
		least(longest, nullif(current_setting('statement_timeout'), '0')::interval / 4);
END $$;

-- Those that their handlers have left behind, and then the others in the order of due_at.
CREATE OR REPLACE FUNCTION @private@._idem_due_by_age(
	c int, how_many int, stored_before timestamptz, excluded text[], effects bool)
RETURNS tid[] LANGUAGE plpgsql @index_order@ AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	due tid[];
BEGIN
	due := ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND due_at IS NULL AND stored_at <= stored_before
		  AND destination <> ALL (excluded) AND (effects OR NOT @private@._idem_is_effect(headers))
		ORDER BY stored_at NULLS FIRST LIMIT how_many FOR UPDATE SKIP LOCKED);
	RETURN due || ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND parked IS NULL AND held IS NULL AND due_at <= moment
		  AND destination <> ALL (excluded) AND (effects OR NOT @private@._idem_is_effect(headers))
		ORDER BY held, due_at LIMIT how_many - cardinality(due) FOR UPDATE SKIP LOCKED);
END $$;

-- The events, or the effects, that are neither held nor parked.  The planner inlines this.
-- Its callers ask for an order that only idem_outbox_route has, so that it chooses that index.
CREATE OR REPLACE FUNCTION @private@._idem_routed(c int, is_effect bool)
RETURNS TABLE (destination text, due_at timestamptz, stored_at timestamptz)
LANGUAGE sql STABLE AS $$
	SELECT destination, due_at, stored_at FROM @private@.idem_outbox
	WHERE consumer_id = c AND @private@._idem_is_effect(headers) = is_effect
	  AND held IS NULL AND parked IS NULL
$$;

-- As _idem_due_by_age(), for one destination.
CREATE OR REPLACE FUNCTION @private@._idem_due_for(
	c int, how_many int, stored_before timestamptz, wanted text, is_effect bool)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	due tid[];
BEGIN
	due := ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND @private@._idem_is_effect(headers) = is_effect
		  AND destination COLLATE "C" = wanted AND held IS NULL AND parked IS NULL
		  AND due_at IS NULL AND stored_at <= stored_before
		ORDER BY due_at, stored_at LIMIT how_many FOR UPDATE SKIP LOCKED);
	RETURN due || ARRAY(
		SELECT ctid FROM @private@.idem_outbox
		WHERE consumer_id = c AND @private@._idem_is_effect(headers) = is_effect
		  AND destination COLLATE "C" = wanted AND held IS NULL AND parked IS NULL
		  AND due_at <= moment
		ORDER BY due_at, stored_at LIMIT how_many - cardinality(due) FOR UPDATE SKIP LOCKED);
END $$;

-- The destinations that have messages, at one index lookup each.
CREATE OR REPLACE FUNCTION @private@._idem_destinations(c int, is_effect bool)
RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
	latest text := '';
	names text[] := '{}';
BEGIN
	LOOP
		SELECT destination INTO latest FROM @private@._idem_routed(c, is_effect)
		WHERE destination COLLATE "C" > latest ORDER BY destination COLLATE "C" LIMIT 1;
		EXIT WHEN NOT FOUND;
		names := array_append(names, latest);
	END LOOP;
	RETURN names;
END $$;

-- Whether _idem_due_by_age() might read past more than 100 messages of a kind that it leaves out.
CREATE OR REPLACE FUNCTION @private@._idem_others_have_backlog(c int, excluded text[], effects bool)
RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
	IF NOT effects THEN
		PERFORM FROM @private@._idem_routed(c, true) ORDER BY destination COLLATE "C" OFFSET 100 LIMIT 1;
	END IF;
	IF NOT FOUND AND excluded <> '{}' THEN
		PERFORM FROM unnest(excluded) name, unnest('{f,t}'::bool[]) is_effect, LATERAL (
			SELECT FROM @private@._idem_routed(c, is_effect) WHERE destination COLLATE "C" = name
			ORDER BY due_at, stored_at OFFSET 100 LIMIT 1) backlog;
	END IF;
	RETURN FOUND;
END $$;

-- The due messages of some destinations, or of all if that is NULL.  Routing keys can be as many
-- as messages, so it visits each destination only when going by age would cost more.
CREATE OR REPLACE FUNCTION @private@._idem_due_messages(
	c int, how_many int, stored_before timestamptz, destinations text[], excluded text[], effects bool)
RETURNS tid[] LANGUAGE plpgsql AS $$
DECLARE
	route record;
	due tid[] := '{}';
BEGIN
	IF destinations IS NULL AND NOT @private@._idem_others_have_backlog(c, excluded, effects) THEN
		RETURN @private@._idem_due_by_age(c, how_many, stored_before, excluded, effects);
	END IF;

	-- In random order, so that a busy destination starves no other.
	FOR route IN
		SELECT name, is_effect
		FROM unnest('{f,t}'::bool[]) is_effect,
			 unnest(coalesce(destinations, @private@._idem_destinations(c, is_effect))) name
		WHERE name <> ALL (excluded) AND (effects OR NOT is_effect)
		GROUP BY name, is_effect ORDER BY random()
	LOOP
		due := due || @private@._idem_due_for(
			c, how_many - cardinality(due), stored_before, route.name, route.is_effect);
		EXIT WHEN cardinality(due) = how_many;
	END LOOP;
	RETURN due;
END $$;
