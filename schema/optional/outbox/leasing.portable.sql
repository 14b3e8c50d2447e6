---- Leasing unsent messages; see leasing.shared.sql

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_lease(
	sender text, how_many int DEFAULT 100, older_than interval DEFAULT '1 min',
	lease interval DEFAULT '1 min', max_bytes bigint DEFAULT 16777216,
	destinations text[] DEFAULT NULL, excluded text[] DEFAULT NULL, effects bool DEFAULT false,
	OUT id uuid, OUT try int, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT ordering_key text, OUT message_id text, OUT stored_at timestamptz, OUT failures int, OUT error text)
RETURNS SETOF record ROWS 100 LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(sender, 'idem_unsent_lease');
BEGIN
	RETURN QUERY SELECT * FROM @schema@._idem_lease(
		c.consumer_id, how_many, older_than, lease, max_bytes, destinations COLLATE "C", excluded, effects);
	-- The caller commits first, which then makes the earlier commits durable.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_renew(
	sender text, ids uuid[], tries int[], lease interval DEFAULT '1 min')
RETURNS uuid[] LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_renew_leases(
		(@schema@._idem_get_consumer(sender, 'idem_unsent_renew')).consumer_id, ids, tries, lease);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_release(sender text, ids uuid[], tries int[])
RETURNS int LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_release_leases(
		(@schema@._idem_get_consumer(sender, 'idem_unsent_release')).consumer_id, ids, tries);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_report(
	sender text, id uuid, try int, reason text, retry bool DEFAULT true, after interval DEFAULT NULL)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_report(
		(@schema@._idem_get_consumer(sender, 'idem_unsent_report')).consumer_id, id, try, reason, retry, after);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_unsent_age(sender text)
RETURNS interval LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_unsent_age((@schema@._idem_get_consumer(sender)).consumer_id);
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_has_due(
	consumer text, letters bool DEFAULT true, older_than interval DEFAULT '1 min',
	destinations text[] DEFAULT NULL, excluded text[] DEFAULT NULL, effects bool DEFAULT false)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
BEGIN
	RETURN @schema@._idem_has_due((@schema@._idem_get_consumer(consumer, 'idem_has_due')).consumer_id,
		letters, older_than, destinations COLLATE "C", excluded, effects);
END $$;
