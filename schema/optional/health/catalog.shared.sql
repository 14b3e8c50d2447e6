---- Health checks that read only the system catalogs
--
-- A check returns one row per finding.  Each edition lists its tables in _idem_tables().

CREATE OR REPLACE FUNCTION @private@._idem_health_persistence(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'error', format('%I is unlogged and would be reset by a crash.', relname),
		   format('ALTER %s %s SET LOGGED;',
				  CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass)
	FROM pg_class WHERE oid = ANY (@private@._idem_tables()) AND relpersistence <> 'p'
$$;

-- For a publication FOR ALL TABLES, the clause of ALTER PUBLICATION that takes the inbox out of
-- its EXCEPT list; otherwise NULL.  The clause replaces everything, so it repeats the rest.
CREATE OR REPLACE FUNCTION @private@._idem_publish_all_tables(publication oid)
RETURNS text LANGUAGE sql STABLE AS $$
	SELECT concat('SET ALL TABLES',
		(SELECT ' EXCEPT (TABLE ' || string_agg('ONLY ' || prrelid::regclass, ', ' ORDER BY prrelid) || ')'
		 FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid <> ALL (@private@._idem_tables())),
		CASE WHEN to_jsonb(p) @> '{"puballsequences": true}' THEN ', ALL SEQUENCES' END)		-- since PostgreSQL 19
	FROM pg_publication p WHERE p.oid = publication AND p.puballtables
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_publishing(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH member AS (
		SELECT p.oid AS pubid, p.pubname, c.oid::regclass::text AS relation, c.relname, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   -- The tables that are listed for FOR ALL TABLES are those after EXCEPT.
			   CASE WHEN p.puballtables THEN r.oid IS NULL
					ELSE n.oid IS NOT NULL OR r.oid IS NOT NULL END AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_class c CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relkind = 'r'
	), publication AS (
		SELECT pubid, pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubid, pubname, all_operations
		-- The outbox alone is for change data capture, not for a copy of the inbox.
		HAVING bool_or(published AND relname <> 'idem_outbox')
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I %s; -- then refresh its subscriptions', pubname,
				  coalesce(@private@._idem_publish_all_tables(pubid), 'ADD TABLE ' || missing))
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning',
		   format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; '
				  'ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; '
				  '-- then copy the inbox to its subscribers again', pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); '
				  '-- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;

CREATE OR REPLACE FUNCTION @private@._idem_health_grants(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'warning',
		   format('Role %s lacks %s, as after restoring a dump of an older version.',
				  grantee, string_agg(name, ', ' ORDER BY name)),
		   string_agg(command, chr(10) ORDER BY name)
	FROM @private@._idem_missing_grants()
	WHERE name <> 'idem_set_min_retention'		-- no running application needs it
	GROUP BY grantee
$$;

-- Triggers that are missing, or do not fire when they should.  Each edition lists its own in
-- _idem_triggers(), with "enabled" as in pg_trigger.  A definition is a format for the table's
-- name and the inbox's schema.
CREATE OR REPLACE FUNCTION @private@._idem_trigger_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := @home@;
BEGIN
	RETURN QUERY
	WITH expected(relation, name, enabled, definition) AS (
		SELECT * FROM @private@._idem_triggers()
		UNION ALL
		VALUES ('idem_letter', 'idem_delete_received', 'O',
				'CONSTRAINT TRIGGER idem_delete_received AFTER UPDATE OF settled_at ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.received AND NEW.settled_at IS NOT NULL) EXECUTE FUNCTION %3$s._idem_delete_received()'),
			   ('idem_outbox', 'idem_assign_place', 'O',
				'CONSTRAINT TRIGGER idem_assign_place AFTER INSERT ON %s INITIALLY DEFERRED FOR EACH ROW '
				'WHEN (NEW.place::text = current_setting(''idem.last_place'', true)) EXECUTE FUNCTION %3$s._idem_assign_place()')
	)
	SELECT 'warning',
		   format('Trigger %I on %I %s.', e.name, e.relation,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   WHEN 'R' THEN 'fires only during replication'
								   ELSE 'is missing' END),
		   concat_ws(' ',
			   CASE WHEN t.oid IS NULL THEN format('CREATE ' || e.definition || ';', c.oid::regclass, home, '@private@') END,
			   CASE WHEN t.oid IS NOT NULL OR e.enabled <> 'O' THEN
				   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
						  CASE e.enabled WHEN 'O' THEN 'ENABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, e.name)
			   END)
	FROM expected e
		 JOIN pg_class c ON c.relname = e.relation AND c.relnamespace = home
		 LEFT JOIN pg_trigger t ON t.tgrelid = c.oid AND t.tgname = e.name
	WHERE t.oid IS NULL OR t.tgenabled::text NOT IN (e.enabled, 'A');
END $$;

-- Foreign keys that reference rows which the inbox deletes by itself.  A key that gives way
-- to the deletion is harmless, unless the row goes long before its message does, as when
-- the extension packs a record.  Only an operator deletes a consumer or a stream.
CREATE OR REPLACE FUNCTION @private@._idem_foreign_key_findings(
	OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH reference AS (
		SELECT k.conname, k.conrelid::regclass AS referencing, c.relname,
			   '@edition@' = 'extension' AND c.relname ~ '^idem_(record|generation|kept|history)' AS is_packed,
			   k.confdeltype = 'c' OR k.confdeltype = 'n' AND NOT EXISTS (
				   SELECT FROM pg_attribute
				   WHERE attrelid = k.conrelid AND attnum = ANY (coalesce(k.confdelsetcols, k.conkey)) AND attnotnull) AS gives_way
		FROM pg_constraint k JOIN pg_class c ON c.oid = k.confrelid
		WHERE c.oid = ANY (@private@._idem_tables()) AND c.relname NOT IN ('idem_consumer', 'idem_stream')
		  AND k.conparentid = 0
	)
	SELECT 'warning',
		   format('Foreign key %I of table %s references %I, so %s.', conname, referencing, relname,
				  CASE WHEN gives_way THEN 'packing fails, and then no record expires'
					   WHEN relname = 'idem_outbox' THEN 'sent messages cannot be deleted, and are sent again'
					   ELSE 'it can stop records from expiring' END),
		   format('ALTER TABLE %s DROP CONSTRAINT %I;', referencing, conname)
	FROM reference WHERE is_packed OR NOT gives_way
$$;
