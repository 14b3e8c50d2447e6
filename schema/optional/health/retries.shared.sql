---- The health of the failure path

-- Raises the error that a consumer would get for dead-lettering, retrying or sweeping.
-- The caller rolls back.
--
-- The statements match no row, because a transaction that has written waits for
-- synchronous standbys.  Only what a user has added to a table needs a real row.
CREATE OR REPLACE FUNCTION @private@._idem_try_failure_path() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	nobody CONSTANT int := 0;
	relation regclass;
	c int;
	id uuid := gen_random_uuid();
BEGIN
	FOREACH relation IN ARRAY
		ARRAY['@private@.idem_letter', '@private@.idem_quarantine', '@private@.idem_outbox',
			  '@private@.idem_wakeup']::regclass[]
	LOOP
		EXECUTE format('INSERT INTO %s (consumer_id) SELECT 0 WHERE false', relation);
		EXECUTE format('UPDATE %s SET consumer_id = 0 WHERE false', relation);
		EXECUTE format('DELETE FROM %s WHERE false', relation);
	END LOOP;
	PERFORM @private@._idem_retry_take(nobody, 1, interval '0', NULL::int);
	PERFORM @private@._idem_take(nobody, 1, interval '0', interval '0', bigint '1');

	IF EXISTS (SELECT FROM pg_trigger
			   WHERE tgrelid = @letter_table@ AND tgname <> 'idem_delete_received') OR
	   EXISTS (SELECT FROM pg_constraint
			   WHERE conrelid = @letter_table@ AND contype IN ('c', 'u', 'x')) OR
	   EXISTS (SELECT FROM pg_attribute ours JOIN pg_attribute added USING (attrelid)
			   WHERE attrelid = @letter_table@ AND ours.attname = 'cause'
				 AND added.attnum > ours.attnum AND added.attnotnull)
	THEN
		SELECT coalesce(min(consumer_id), nobody) INTO c FROM @private@.idem_consumer;
		PERFORM @private@._idem_store_letter(c, id::text, 'message', jsonb '{"reason": "health check"}',
			bytea '{}', NULL::jsonb, NULL::bytea, true, true);
		PERFORM @private@._idem_close_letter(c, id::text, NULL::bytea, true);
	END IF;
END $$;

-- One finding if the failure path is refused, whatever the cause.
CREATE OR REPLACE FUNCTION @private@._idem_health_refusal(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	remedy text;
BEGIN
	PERFORM @private@._idem_require_usable();
	IF current_setting('transaction_read_only') = 'off' THEN
		PERFORM @private@._idem_try_failure_path();
	END IF;
	RAISE SQLSTATE 'ID001';
EXCEPTION
	-- A conflict with another transaction says nothing about the inbox.
	WHEN SQLSTATE 'ID001' OR serialization_failure OR deadlock_detected THEN
		RETURN;
	WHEN lock_not_available THEN
		RAISE;
	WHEN OTHERS THEN
		GET STACKED DIAGNOSTICS remedy = PG_EXCEPTION_HINT;
		status := 'error';
		detail := format('Consumers cannot store or retry failed messages: %s.', SQLERRM);
		SELECT string_agg(format('ALTER TABLE %s OWNER TO %s;', oid::regclass, @owner@), chr(10)
						  ORDER BY relname)
		INTO hint FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relkind = 'r'
		  AND NOT pg_has_role(relowner, @owner@::oid, 'USAGE');
		hint := coalesce(hint, '-- ' || translate(
			coalesce(nullif(remedy, ''), 'Undo the change that causes this error.'),
			chr(10) || chr(13), '  '));
		RETURN NEXT;
END $$;

-- A sentence that names what keeps many old row versions of idem_letter or idem_outbox from being
-- removed, or NULL.  Every take reads past them.  The age is in transactions, because the owner of
-- the portable edition may not see when another role's transaction began.
CREATE OR REPLACE FUNCTION @private@._idem_describe_old_snapshot() RETURNS text
LANGUAGE sql AS $$
	SELECT format('Taking %s is slowed by an old snapshot: %s is %s transactions behind.',
				  slowed, holder, behind)
	FROM (
		-- Readers in other databases hold nothing back here, and neither does VACUUM.
		SELECT format('process %s of role %I', pid, usename),
			   greatest(age(backend_xmin), age(backend_xid)),
			   age(backend_xid) >= coalesce(age(backend_xmin), 0)
		FROM pg_stat_activity
		WHERE (datname = current_database() OR datname IS NULL OR backend_xid IS NOT NULL)
		  AND usename IS NOT NULL AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
		UNION ALL
		SELECT format('prepared transaction %s', to_json(gid)), age(transaction), true
		FROM pg_prepared_xacts
		UNION ALL
		SELECT format('replication slot %I', slot_name), age(xmin), false FROM pg_replication_slots
	) snapshots (holder, behind, is_writer), (
		SELECT string_agg(CASE relname WHEN 'idem_letter' THEN 'letters' ELSE 'outgoing messages' END,
						  ' and ' ORDER BY relname)
		FROM pg_class
		WHERE oid = ANY (@private@._idem_tables()) AND relname IN ('idem_letter', 'idem_outbox')
		  AND pg_stat_get_dead_tuples(oid) >= 10000
	) bloat (slowed)
	WHERE behind >= 1000 AND slowed IS NOT NULL
	-- Every snapshot is as old as the oldest open writer, so that is the one to name.
	ORDER BY behind DESC, is_writer IS NOT TRUE LIMIT 1
$$;

-- For each consumer, the lines in which every letter is held: how many have no note, and
-- since when the others have been waiting for a take.  STABLE gives it a single snapshot.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_lines()
RETURNS TABLE (consumer text, stuck bigint, since timestamptz) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT c.name::text, count(*) FILTER (WHERE least(line.noted_at, every_line.noted_at) IS NULL),
		   min(greatest(line.noted_at, every_line.noted_at))
	FROM @private@.idem_consumer c,
		 LATERAL (SELECT max(noted_at) AS noted_at FROM @private@.idem_wakeup
				  WHERE consumer_id = c.consumer_id AND key IS NULL) every_line,
		 -- Grouping, unlike a join, stays fast whatever the statistics say.
		 LATERAL (SELECT coalesce(max(noted_at) FILTER (WHERE vacant), min(noted_at)) AS noted_at
				  FROM (SELECT key, noted_at, vacant FROM @private@.idem_wakeup WHERE consumer_id = c.consumer_id
						UNION ALL
						SELECT key, NULL, NULL FROM @private@._idem_sleeping_lines(c.consumer_id) key) keys
				  GROUP BY key HAVING bool_or(noted_at IS NULL)) line
	GROUP BY c.name;
END $$;

-- How many entries of idem_attention for unsent messages are being retried, and how many are parked.
-- The view itself would also group the untried ones, which can be far more.
CREATE OR REPLACE FUNCTION @private@._idem_count_failed_unsent(OUT retrying bigint, OUT parked bigint)
LANGUAGE plpgsql AS $$
DECLARE
	moment timestamptz := clock_timestamp();
	attention_after interval := @private@._idem_attention_after();
BEGIN
	SELECT count(*) FILTER (WHERE is_parked IS NULL), count(is_parked) INTO retrying, parked
	FROM (SELECT bool_or(m.parked) AS is_parked FROM @private@.idem_outbox m
		  WHERE m.parked OR (failures > 0 AND held IS NULL AND moment - stored_at >= attention_after)
		  GROUP BY consumer_id, message_id) claims;
END $$;

-- The queues whose first message is held, and which have no timer to wake it.  That takes both
-- a lost wake-up and the loss of the queue's last message, as after a manual DELETE.
CREATE OR REPLACE FUNCTION @private@._idem_count_sleeping_queues() RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (
		SELECT count(*)
		FROM (SELECT consumer_id, ordering_key, stream, min(message_id::text) AS claim
			  FROM @private@.idem_outbox WHERE held
			  GROUP BY consumer_id, ordering_key, stream, coalesce(ordering_key, stream, message_id::text)
			  HAVING min(due_at) = 'infinity') q,
			 @private@._idem_front(q.consumer_id, q.ordering_key, q.stream, q.claim, 1) first
		WHERE first.held);
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_retries(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql SET enable_seqscan = on SET jit = off AS $$
DECLARE
	overdue timestamptz := clock_timestamp() - interval '10 minutes';
	entries record;
	unsent record;
	lines record;
	stalled text;
	sleeping_queues bigint;
	failing text;
BEGIN
	RETURN QUERY SELECT * FROM @private@._idem_health_refusal();
	IF FOUND THEN
		RETURN;
	END IF;

	-- An effect that is overdue counts below, as an outgoing message.
	SELECT count(*) FILTER (WHERE entry = 'letter' AND state = 'retrying') AS retrying,
		   count(*) FILTER (WHERE state = 'parked') AS parked,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ')) AS unknown,
		   count(*) FILTER (WHERE starts_with(entry, 'attempt ') AND state = 'retrying') AS repeating,
		   array_agg(DISTINCT consumer) FILTER (
			   WHERE entry = 'letter' AND state = 'retrying' AND coalesce(due_at, since) < overdue) AS stalled
	INTO entries FROM @private@.idem_attention WHERE entry <> 'unsent';
	SELECT * INTO unsent FROM @private@._idem_count_failed_unsent();

	SELECT array_agg(consumer) FILTER (WHERE since < overdue) AS stalled, sum(stuck) AS stuck
	INTO lines FROM @private@._idem_count_sleeping_lines();

	status := 'ok';
	detail := format('Messages to be retried: %s. Parked: %s.',
					 entries.retrying + unsent.retrying, entries.parked + unsent.parked);

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled FROM @private@.idem_consumer
	WHERE name = ANY (entries.stalled) OR name = ANY (lines.stalled);
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Retries have been due for over ten minutes for: %s.', detail, stalled);
		hint := format('SELECT * FROM %s.idem_backlog; '
					   '-- then start the application''s retry loop', @home@);
	END IF;
	IF lines.stuck > 0 THEN
		status := 'warning';
		detail := format('%s Keys whose first letter is held and will not be woken: %s.', detail, lines.stuck);
		hint := concat_ws(chr(10), format(
			'SELECT %1$s.idem_replay(consumer, array_agg(message_id::text)) FROM %1$s.idem_lines '
			'WHERE held GROUP BY consumer;', @home@), hint);
	END IF;

	SELECT string_agg(name, ', ' ORDER BY name) INTO stalled
	FROM @private@._idem_senders JOIN @private@.idem_consumer USING (consumer_id) WHERE due_at < overdue;
	IF stalled IS NOT NULL THEN
		status := 'warning';
		detail := format('%s Outgoing messages have been due for over ten minutes for: %s.', detail, stalled);
		hint := concat_ws(chr(10), hint, format(
			'SELECT consumer, unsent, unsent_due_at FROM %s.idem_backlog; '
			'-- then start the process that sends them, or find out why it is behind; '
			'only a runner or relay performs effects', @home@));
	END IF;
	sleeping_queues := @private@._idem_count_sleeping_queues();
	IF sleeping_queues > 0 THEN
		status := 'warning';
		detail := format('%s Outgoing queues whose first message is held and will not be woken: %s.',
						 detail, sleeping_queues);
		hint := concat_ws(chr(10), format(
			'UPDATE %s.idem_outbox SET due_at = now() WHERE held AND due_at = ''infinity'';', @home@), hint);
	END IF;

	-- These leave the status alone.  The inbox is working, and a readiness check that
	-- failed now would stop the very processes that retry.
	IF entries.unknown > 0 THEN
		detail := format('%s Side effects with an unknown outcome: %s, of which runners will repeat %s; '
						 'see idem_attention.', detail, entries.unknown, entries.repeating);
	END IF;
	SELECT 'Failures keep growing for: ' || string_agg(DISTINCT consumer, ', ' ORDER BY consumer) ||
		   '; see idem_failing_consumers.'
	INTO failing FROM @private@._idem_failing_consumers;
	detail := concat_ws(' ', detail, failing, @private@._idem_describe_old_snapshot());
	RETURN NEXT;
END $$;
