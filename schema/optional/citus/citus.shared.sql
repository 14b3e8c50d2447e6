---- Citus: one inbox on the coordinator
--
-- Citus does not know that a transaction has written to an ordinary table, such as the
-- inbox's.  If the work is on a single node, it commits that node first and the record
-- afterwards, so a crash in between repeats the work.  After any write to a table that
-- it manages on the coordinator, it uses two-phase commit instead.
--
-- The table idem_citus is such a table.  It stays empty, because a DELETE that finds
-- nothing counts as a write.  Citus shows it on every node, also on those that are added
-- later, so it tells them that the inbox is elsewhere.  For that reason it cannot belong
-- to the extension: Citus would expect CREATE EXTENSION to make it.
--
-- Each edition prepares for the table in _idem_prepare_for_citus(), and has its writes
-- call _idem_join_citus().  Only PL/pgSQL may name objects of Citus, which can be missing.

CREATE OR REPLACE FUNCTION @private@._idem_has_citus() RETURNS bool LANGUAGE sql STABLE
RETURN to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL;

-- Whether Citus has distributed a table, or manages it in another way.
CREATE OR REPLACE FUNCTION @private@._idem_is_citus_table(relation regclass) RETURNS bool
LANGUAGE plpgsql STABLE AS $$
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN false;
	END IF;
	RETURN EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid::oid = relation::oid);
END $$;

-- The table idem_citus, or NULL.  We delete from it as the inbox's owner, so it does not
-- count if another role controls it.
CREATE OR REPLACE FUNCTION @private@._idem_citus_table() RETURNS regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE c.relname = 'idem_citus' AND n.oid = to_regnamespace('@citus@')
			  AND pg_has_role(c.relowner, current_user, 'USAGE')
			  AND (pg_has_role(n.nspowner, current_user, 'USAGE') OR n.oid = @home@::regnamespace));
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_require_coordinator() RETURNS void
LANGUAGE plpgsql STABLE AS $$
BEGIN
	-- A query that Citus has sent to a shard runs in a transaction of its own.
	IF (SELECT groupid FROM pg_dist_local_group) <> 0 OR
	   starts_with(current_setting('application_name'), 'citus_internal') THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox can be used only on the Citus coordinator',
			HINT = 'Connect to the coordinator, and call the function in a statement that '
				   'reads no distributed table.';
	END IF;
END $$;

-- Makes the inbox's writes in this transaction atomic with its writes on other nodes.
CREATE OR REPLACE FUNCTION @private@._idem_join_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER @settings@ AS $$
DECLARE
	relation regclass;
BEGIN
	IF current_setting('idem.joined_citus', true) = 'yes' THEN
		RETURN;
	END IF;
	PERFORM @private@._idem_require_own_code();
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	END IF;
	relation := @private@._idem_citus_table();
	IF relation IS NULL THEN
		RETURN;
	END IF;

	PERFORM @private@._idem_require_coordinator();
	IF NOT @private@._idem_is_citus_table(relation) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('Citus does not manage table %s', relation),
			DETAIL = 'A dump does not include that, and a crash could repeat a message.',
			HINT = 'Call idem_use_citus() again.';
	ELSIF current_setting('citus.enable_local_execution', true) = 'off' THEN
		-- Citus would connect to this server, and might commit that connection first.
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox requires citus.enable_local_execution',
			HINT = 'Reset that setting.';
	END IF;
	DELETE FROM @citus@.idem_citus WHERE true;

	-- The other nodes commit as soon as this one has, so its commit must not get lost.
	IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
		SET LOCAL synchronous_commit = on;
	END IF;
	PERFORM set_config('idem.joined_citus', 'yes', true);
END $$;

-- The triggers by which an inbox per node refuses work that lacks a claim on its own node.
CREATE OR REPLACE FUNCTION @private@._idem_shard_triggers()
RETURNS TABLE (name name, relation regclass) LANGUAGE plpgsql STABLE AS $$
BEGIN
	RETURN QUERY
	SELECT t.tgname, t.tgrelid::regclass
	FROM pg_trigger t JOIN pg_dist_partition d ON d.logicalrelid::oid = t.tgrelid
	WHERE t.tgfoid = to_regproc(format('%s.idem_require_claim', @home@)) AND t.tgenabled <> 'D'
	  AND (d.partmethod <> 'n' OR d.colocationid <> 0);		-- not a table of the coordinator
END $$;

-- In a database with Citus, refuses a claim that might not commit with its work.  Returns
-- whether the cluster is set up for an inbox, which it need not be while it has no nodes.
CREATE OR REPLACE FUNCTION @private@._idem_require_citus_setup() RETURNS bool
LANGUAGE plpgsql STABLE SECURITY DEFINER @settings@ AS $$
BEGIN
	PERFORM @private@._idem_require_own_code();
	IF NOT EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN false;
	ELSIF @private@._idem_citus_table() IS NULL AND NOT EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'the inbox is not set up for Citus',
			DETAIL = 'A crash, or a claim on another node, could repeat a message.',
			HINT = format('As the inbox''s owner, run SELECT %s.idem_use_citus() on the coordinator.', @home@);
	END IF;
	RETURN true;
END $$;

-- What is unsafe whether or not idem_use_citus() has been called.
CREATE OR REPLACE FUNCTION @private@._idem_health_distributed(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT 'error', format('Table %s is managed by Citus, but must be an ordinary table.', relation),
		   CASE WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass
							 AND objid = relation::oid AND deptype = 'e')
				THEN '-- Citus cannot undo that for an extension, and new dumps are incomplete; '
					 'restore the inbox and the work from an earlier backup.'
				WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attidentity <> '')
				THEN '-- Citus cannot undo that for this table; '
					 'restore the inbox and the work from an earlier backup.'
				ELSE format('SELECT undistribute_table(%L); '
							'-- then run idem_inbox.sql again, and repeat your grants', relation) END
	FROM unnest(@private@._idem_tables()) relation WHERE @private@._idem_is_citus_table(relation);
END $$;

-- What keeps an inbox on the coordinator from working.
CREATE OR REPLACE FUNCTION @private@._idem_citus_obstacles(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN
	RETURN QUERY
	SELECT * FROM @private@._idem_health_distributed()
	UNION ALL
	SELECT 'error',
		   format('Trigger %I on %s requires claims on the workers.', t.name, t.relation),
		   format('DO %L; -- after carrying the workers'' inboxes to the coordinator',
				  format('BEGIN SET LOCAL citus.enable_unsafe_triggers = on; '
						 'DROP TRIGGER %I ON %s; END', t.name, t.relation))
	FROM @private@._idem_shard_triggers() t;
END $$;

CREATE OR REPLACE FUNCTION @private@._idem_health_citus(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	relation regclass := @private@._idem_citus_table();
	set_up text := format('SELECT %s.idem_use_citus(); -- on the coordinator', @home@);
BEGIN
	IF NOT @private@._idem_has_citus() THEN
		RETURN;
	ELSIF @private@._idem_is_citus_table(relation) THEN
		IF (SELECT groupid FROM pg_dist_local_group) <> 0 THEN
			RETURN QUERY SELECT 'warning', 'This server is a Citus worker, so the other checks '
				'say nothing about the inbox.', '-- Connect to the coordinator.';
			RETURN;
		END IF;
		RETURN QUERY SELECT 'ok', 'The inbox is on the coordinator.', NULL;
		RETURN QUERY SELECT * FROM @private@._idem_citus_obstacles();
		RETURN;
	END IF;

	RETURN QUERY SELECT * FROM @private@._idem_health_distributed();
	IF relation IS NOT NULL THEN
		RETURN QUERY SELECT 'error',
			format('Claims are refused, because Citus does not manage table %s.', relation), set_up;
	ELSIF EXISTS (SELECT FROM @private@._idem_shard_triggers()) THEN
		RETURN QUERY SELECT 'ok',
			'Each node has its own inbox, which does not follow a shard that is moved.', NULL;
	ELSIF EXISTS (SELECT FROM pg_dist_node) THEN
		RETURN QUERY SELECT 'error',
			'The inbox is not set up for Citus, so claims are refused.', set_up;
	END IF;
END $$;

-- A table that Citus does not manage comes from a dump, and may have gained triggers.
CREATE OR REPLACE FUNCTION @private@._idem_create_citus_table() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
	grantee regrole;
BEGIN
	IF @private@._idem_citus_table() IS NOT NULL THEN
		DROP TABLE @citus@.idem_citus;
	END IF;
	-- With the key, a publication of all tables allows the DELETE.
	EXECUTE format('CREATE TABLE %s (unused bool PRIMARY KEY)', '@citus@.idem_citus');
	COMMENT ON TABLE @citus@.idem_citus IS 'always empty; see idem_use_citus()';

	-- Undo default privileges, and let every role's pg_dump read it.
	FOR grantee IN
		SELECT DISTINCT a.grantee FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.oid = @private@._idem_citus_table() AND a.grantee NOT IN (0, c.relowner)
	LOOP
		EXECUTE format('REVOKE ALL ON @citus@.idem_citus FROM %s', grantee);
	END LOOP;
	REVOKE ALL ON @citus@.idem_citus FROM PUBLIC;
	GRANT SELECT ON @citus@.idem_citus TO PUBLIC;

	PERFORM citus_add_local_table_to_metadata(@private@._idem_citus_table());
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_use_citus() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	obstacle record;
BEGIN
	PERFORM @private@._idem_require_own_code();
	PERFORM @private@._idem_require_acl('idem_use_citus'), @private@._idem_check_writable('idem_use_citus');
	IF NOT @private@._idem_has_citus() THEN
		RAISE undefined_object USING MESSAGE = 'extension "citus" does not exist in this database',
			HINT = 'Without Citus, the inbox needs no such call.';
	END IF;
	PERFORM @private@._idem_require_coordinator();
	-- Several instances of an application may migrate at once.
	PERFORM pg_advisory_xact_lock(hashtext('idem_inbox'), hashtext('idem_use_citus()'));

	FOR obstacle IN SELECT * FROM @private@._idem_citus_obstacles() LOOP
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = 'cannot keep the inbox on the Citus coordinator',
			DETAIL = obstacle.detail, HINT = obstacle.hint;
	END LOOP;

	PERFORM @private@._idem_prepare_for_citus();
	IF NOT @private@._idem_is_citus_table(@private@._idem_citus_table()) THEN
		PERFORM @private@._idem_create_citus_table();
	END IF;
END $$;
