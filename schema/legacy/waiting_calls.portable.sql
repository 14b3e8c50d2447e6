---- Calls that waited for an update
--
-- A call that has started goes on in its old body, but reaches the new private
-- functions.  These are the ones that the claims of 1.1 need, and nothing else
-- calls them.  Without its functions a call fails, and its transaction rolls back.

CREATE OR REPLACE FUNCTION @schema@._idem_id(message_id anyelement) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	RETURN @id@;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_id_type(id_type regtype) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @schema@._idem_base_id_type(id_type);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_array(what text, elements anyarray) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @schema@._idem_check_array(what, elements IS NULL, array_ndims(elements));
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_claim(message_id anyelement, consumer text, fingerprint bytea, max_wait interval)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @settings@ AS $$
BEGIN
	RETURN @schema@._idem_claim(pg_typeof(message_id), concat(message_id), message_id IS NULL, consumer, fingerprint, max_wait);
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_deliver(
	c @schema@.idem_consumer, id text, delivered bytea, kind text, lease interval, deadline timestamptz)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql AS $$
BEGIN
	RETURN (@schema@._idem_decide(c, id, delivered, kind, deadline, lease)).outcome;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_remember(list text, made int, consumer text, id text)
RETURNS int LANGUAGE plpgsql AS $$
BEGIN
	PERFORM @schema@._idem_list_claim(left(list, 1), consumer, id);
	RETURN made + 1;
END $$;
