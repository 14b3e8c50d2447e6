--
-- A day is 24 hours and a month 30 days, wherever the session is
--
-- Between now and the same time so many months later or earlier the clocks
-- have changed an odd number of times for some of the lengths below, whatever
-- the date; not so in UTC.
--
CREATE EXTENSION idem_inbox;

CREATE TABLE zone (name text);
INSERT INTO zone VALUES ('UTC'), ('America/St_Johns'), ('Australia/Lord_Howe'), ('Europe/Berlin');
CREATE VIEW length AS
	SELECT 30 * i AS days FROM generate_series(1, 11) i;
-- so they do, where PostgreSQL itself adds days
CREATE FUNCTION clocks_change(zone text, OUT later boolean, OUT earlier boolean)
LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('timezone', zone, true);
	SELECT bool_or(now() + make_interval(days => days) <> now() + make_interval(hours => 24 * days)),
		bool_or(now() - make_interval(days => days) <> now() - make_interval(hours => 24 * days))
	INTO later, earlier FROM length;
END
$$;
SELECT name, (clocks_change(name)).* FROM zone;

--
-- Leases: of the call and of the consumer; begin, extend and takeover
--
CREATE FUNCTION leases(zone text, OUT begun bigint, OUT of_consumer bigint, OUT extended bigint,
	OUT taken_over bigint, OUT months bigint)
LANGUAGE plpgsql AS $$
DECLARE
	n int;
	wanted interval;
	id text;
	granted timestamptz;
BEGIN
	PERFORM set_config('timezone', zone, true);
	begun := 0; of_consumer := 0; extended := 0; taken_over := 0; months := 0;
	FOR n IN SELECT days FROM length LOOP
		wanted := make_interval(hours => 24 * n);
		id := zone || n;

		PERFORM idem_begin(id, 'of call', lease => make_interval(days => n));
		SELECT begun + count(*) INTO begun FROM idem_status(id, 'of call')
		WHERE lease_until - received_at = wanted;

		PERFORM idem_register('of consumer', lease => make_interval(days => n));
		PERFORM idem_begin(id, 'of consumer');
		SELECT of_consumer + count(*) INTO of_consumer FROM idem_status(id, 'of consumer')
		WHERE lease_until - received_at = wanted;

		granted := idem_extend(id, 'of call', make_interval(days => n));
		extended := extended + (granted - wanted BETWEEN now() AND clock_timestamp())::int;

		PERFORM idem_begin(id, 'left over', lease => '0');
		PERFORM idem_takeover(id, 'left over', make_interval(days => n));
		SELECT taken_over + count(*) INTO taken_over FROM idem_status(id, 'left over')
		WHERE lease_until - wanted BETWEEN now() AND clock_timestamp();

		PERFORM idem_begin(id, 'months', lease => make_interval(months => n / 30));
		SELECT months + count(*) INTO months FROM idem_status(id, 'months')
		WHERE lease_until - received_at = wanted;
	END LOOP;
END
$$;
SELECT name, (leases(name)).* FROM zone;

--
-- What is too short or negative is so on every day
--
SELECT idem_register('short', retention => '1 month -30 days');
SELECT idem_register('short', retention => '1 month -29 days -23:00:00');
SELECT idem_register('short', retention => '1 day -23:00:00.1');
SELECT idem_begin('s-1', 'short', lease => '1 month -31 days');
SELECT idem_begin('s-1', 'short', lease => '1 month -30 days');
SELECT idem_claim('s-2', 'short', max_wait => '1 month -31 days');
SELECT idem_claim('s-2', 'short', max_wait => '1 month -30 days');

--
-- Retention of a consumer: what has ten minutes left stays
--
SELECT idem_set_retention('1 day');
CREATE PROCEDURE expire(zone text) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('timezone', zone, false);
	PERFORM idem_reset(), idem_age('400 days');
	PERFORM idem_register('for ' || days, retention => make_interval(days => days)) FROM length;
	INSERT INTO idem_record (received_at, completed_at, consumer_id, message_id)
	SELECT at, at, consumer_id, id
	FROM length JOIN idem_consumer ON name = 'for ' || days, (VALUES ('young', -10), ('old', 10)) r(id, minutes),
		 LATERAL (VALUES (now() - make_interval(hours => 24 * days, mins => minutes))) t(at);
	COMMIT;
	-- Packing drops expired records at once.
	CALL test.pack();
END
$$;
CREATE VIEW kept AS
	SELECT current_setting('timezone') AS zone, message_id, count(*) FROM idem_inbox
	GROUP BY message_id ORDER BY message_id;
CALL expire('UTC');
TABLE kept;
CALL expire('America/St_Johns');
TABLE kept;
CALL expire('Australia/Lord_Howe');
TABLE kept;
CALL expire('Europe/Berlin');
TABLE kept;
-- times at the ends of what a timestamp can tell do not stop it
INSERT INTO idem_record (received_at, completed_at, consumer_id, message_id)
SELECT far.at, now() - interval '399 days', consumer_id, 'far'
FROM idem_consumer c, (VALUES ('for 30', timestamptz '294276-12-30'), ('for 60', 'infinity'),
	('for 90', '4713-01-01 BC'), ('for 120', '-infinity')) AS far(consumer, at)
WHERE c.name = far.consumer;
CALL test.pack();
CALL test.maintain();
SELECT consumer, received_at IN ('infinity', '-infinity') AS infinite FROM idem_inbox
WHERE message_id = 'far' ORDER BY consumer;

DROP PROCEDURE expire;
DROP FUNCTION clocks_change, leases;
DROP VIEW kept, length;
DROP TABLE zone;
DROP EXTENSION idem_inbox;
