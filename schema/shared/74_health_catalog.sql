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
	FROM @private@._idem_missing_grants() GROUP BY grantee
$$;
