---- The check "maintenance" of idem_health()

CREATE OR REPLACE FUNCTION @schema@._idem_health_maintenance(OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	subscription name := @schema@._idem_subscription();
	blocker record := @schema@._idem_blocker();
	blocked text := 'Maintenance is blocked, so no record expires. ' || blocker.description;
	started timestamptz;
	period interval;
	is_unfinished bool;
	is_late bool;
	is_slow bool;
	catch_up text := format('DO %L; -- schedule this',
		'BEGIN WHILE @schema@.idem_maintain() = ''expired'' LOOP COMMIT; END LOOP; END');
BEGIN
	BEGIN
		SELECT max(started_at), bool_or(next_block < end_block) INTO started, is_unfinished FROM @schema@.idem_sweep;
		period := (@schema@._idem_settings()).retention / 10;
	EXCEPTION WHEN lock_not_available THEN
		IF blocker.is_certain IS NOT TRUE THEN
			RAISE;
		END IF;
		RETURN QUERY SELECT 'warning', blocked, blocker.remedy;
		RETURN;
	END;
	-- A sweep is due ten times per retention period; allow for a daily job.
	is_late := started IS NULL OR now() - started > period + '25 hours';
	is_slow := is_unfinished AND now() - started > greatest(period, '10 min');

	IF subscription IS NOT NULL THEN
		RETURN QUERY
		SELECT CASE WHEN subenabled THEN 'ok' ELSE 'warning' END,
			   format('Maintenance is paused: subscription %I fills the inbox.', subname),
			   CASE WHEN NOT subenabled THEN format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', subname) END
		FROM pg_subscription
		WHERE subname = subscription AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database());
	ELSIF blocker.name IS NOT NULL AND
		  (is_late OR is_slow OR blocker.is_certain AND (is_unfinished OR now() - started > period)) THEN
		RETURN QUERY SELECT 'warning', blocked, blocker.remedy;
	ELSIF is_late THEN
		RETURN QUERY SELECT 'warning',
			coalesce('The last sweep started at ' || date_trunc('second', started) || '.', 'Maintenance has never run.'),
			catch_up;
	ELSIF is_slow THEN
		RETURN QUERY SELECT 'warning',
			format('The sweep that started at %s has not finished, so records can outlive their retention.', date_trunc('second', started)),
			catch_up;
	ELSIF blocker.name IS NOT NULL THEN
		RETURN QUERY SELECT 'ok', 'Maintenance is not overdue, but cannot take a step at the moment. ' || blocker.description, NULL;
	END IF;
END $$;
