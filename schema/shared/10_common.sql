---- Shared by both editions
--
-- These private functions work on the ordinary tables.  Their callers have
-- checked the consumer's owner.  A body that names the inbox's objects is
-- BEGIN ATOMIC, so that the names are bound at installation: neither a
-- search_path nor a renamed schema can redirect them.  The rules at the top of
-- portable/idem_inbox.sql apply, and each edition fills in the placeholders.

CREATE OR REPLACE FUNCTION @schema@._idem_require(holds bool, code text, problem text, remedy text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF holds IS NOT TRUE THEN
		RAISE USING ERRCODE = code, MESSAGE = problem, HINT = remedy;
	END IF;
END $$;

-- The schedule of dead letters and unsent messages: 10 seconds, doubling up to
-- 10 minutes, for 6 hours.  A row keeps its last delay and its deadline; both
-- are NULL before the schedule starts.
CREATE OR REPLACE FUNCTION @schema@._idem_next_delay(delay interval) RETURNS interval
LANGUAGE sql IMMUTABLE RETURN least(coalesce(2 * delay, '10 seconds'), '10 minutes');

CREATE OR REPLACE FUNCTION @schema@._idem_retry_until(retry_until timestamptz) RETURNS timestamptz
LANGUAGE sql RETURN coalesce(retry_until, clock_timestamp() + '6 hours');

-- An interval in seconds, so that its length does not depend on the time zone.
CREATE OR REPLACE FUNCTION @schema@._idem_exact(span interval) RETURNS interval
LANGUAGE sql IMMUTABLE RETURN make_interval(secs => date_part('epoch', least(span, '1000 years')));

-- A body as the packages have always stored it in a payload.
CREATE OR REPLACE FUNCTION @schema@._idem_as_payload(body bytea) RETURNS jsonb
LANGUAGE sql STABLE RETURN to_jsonb(encode(body, 'escape'));
