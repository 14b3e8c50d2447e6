--
-- The view idem_generation.  Its readers need no grant but that on
-- idem_next_step().
--
CREATE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   idem_inbox_private._idem_retention() AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   idem_inbox_private._idem_min_retention() AS min_retention,
			   pg_catalog.max(r.paused) AS paused,
			   pg_catalog.max(r.packed_records) AS packed_records
		FROM idem_ring r
	), subscription AS (
		SELECT s.subname
		FROM pg_catalog.pg_extension e
			 JOIN pg_catalog.pg_subscription_rel r ON r.srrelid OPERATOR(pg_catalog.=) ANY (e.extconfig)
			 JOIN pg_catalog.pg_class c
			   ON c.oid OPERATOR(pg_catalog.=) r.srrelid AND c.relkind OPERATOR(pg_catalog.=) 'r'
			 JOIN pg_catalog.pg_subscription s ON s.oid OPERATOR(pg_catalog.=) r.srsubid
			 JOIN pg_catalog.pg_database d ON d.oid OPERATOR(pg_catalog.=) s.subdbid
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
		  AND d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()
		ORDER BY s.subname
		LIMIT 1
	), pause AS (
		SELECT COALESCE((SELECT pg_catalog.format('the tables belong to subscription %I', s.subname)
						 FROM subscription s), ring.paused) COLLATE pg_catalog."default" AS reason
		FROM ring
	), member AS (
		SELECT 'idem_record'::pg_catalog.regclass AS name, 'current' AS role,
			   (SELECT pg_catalog.max(s.packed_at) FROM idem_segments s) AS last_packed_at,
			   NULL::pg_catalog.interval AS age,
			   pg_catalog.pg_stat_get_live_tuples('idem_record'::pg_catalog.regclass) AS records,
			   pg_catalog.pg_total_relation_size('idem_record') AS bytes
		UNION ALL
		SELECT 'idem_history_block', 'previous', pg_catalog.max(s.packed_at), pg_catalog.max(s.max_age),
			   pg_catalog.sum(s.records)::pg_catalog.int8,
			   pg_catalog.pg_total_relation_size('idem_history_block') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_filter') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_segment')
		FROM idem_segments s
		HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0
		UNION ALL
		SELECT old.name, 'draining', NULL, NULL,
			   pg_catalog.pg_stat_get_live_tuples(old.name), pg_catalog.pg_total_relation_size(old.name)
		FROM (VALUES ('idem_generation_1'::pg_catalog.regclass), ('idem_generation_2'),
					 ('idem_generation_3'), ('idem_kept')) old(name)
		WHERE pg_catalog.pg_relation_size(old.name) OPERATOR(pg_catalog.>) 0
	), holder AS (
		-- A transaction id, in any database, holds back every snapshot and standby
		-- that has seen it running.  So those come last, as they may be innocent.
		SELECT pg_catalog.format('transaction of pid %s, open for %s', a.pid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.xact_start)) AS name,
			   pg_catalog.format('SELECT application_name, state, xact_start, query FROM pg_stat_activity WHERE pid = %s; '
								 '-- the vacuum follows when this transaction has ended', a.pid) AS hint,
			   pg_catalog.age(x.id) AS age, x.rank, a.xact_start AS since, a.pid
		FROM pg_catalog.pg_stat_activity a,
			 LATERAL (VALUES (a.backend_xid, 1), (a.backend_xmin, 3)) x(id, rank)
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (x.rank OPERATOR(pg_catalog.=) 1 OR a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
		  AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_vacuum v WHERE v.pid OPERATOR(pg_catalog.=) a.pid)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.format('ROLLBACK PREPARED %L; -- %sor COMMIT PREPARED, as its coordinator decided', p.gid,
								 CASE WHEN p.database OPERATOR(pg_catalog.<>) pg_catalog.current_database() THEN 'in its own database; ' END),
			   pg_catalog.age(p.transaction), 1, p.prepared, NULL
		FROM pg_catalog.pg_prepared_xacts p
		UNION ALL
		SELECT pg_catalog.format('replication slot %s', s.slot_name COLLATE pg_catalog."default"),
			   CASE WHEN NOT s.active THEN
				   pg_catalog.format('SELECT pg_drop_replication_slot(%L); -- only if its standby is gone for good',
									 s.slot_name COLLATE pg_catalog."default") END,
			   pg_catalog.age(s.xmin), 2, NULL, NULL
		FROM pg_catalog.pg_replication_slots s
		UNION ALL
		SELECT pg_catalog.format('standby of WAL sender %s', r.pid), NULL, pg_catalog.age(a.backend_xmin), 2, NULL, NULL
		FROM pg_catalog.pg_stat_replication r JOIN pg_catalog.pg_stat_activity a ON a.pid OPERATOR(pg_catalog.=) r.pid
		WHERE a.datid IS NULL
	), vacuumed AS (
		SELECT c.oid, c.xmax
		FROM pg_catalog.pg_class c
		WHERE c.oid OPERATOR(pg_catalog.=) ANY (ARRAY(
			SELECT pg_catalog.unnest(ARRAY[i.indrelid, i.indexrelid]) FROM pg_catalog.pg_index i
			WHERE i.indrelid OPERATOR(pg_catalog.=) 'idem_record'::pg_catalog.regclass))
	), vacuum_holder AS (
		-- Who has locked idem_record or an index against a vacuum, or changed its row in pg_class.
		SELECT h.name, h.hint
		FROM pg_catalog.pg_locks l JOIN holder h ON h.pid OPERATOR(pg_catalog.=) l.pid
		WHERE l.granted AND l.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (l.transactionid IS NOT NULL AND l.transactionid OPERATOR(pg_catalog.=) ANY (SELECT v.xmax FROM vacuumed v) OR
			   l.mode OPERATOR(pg_catalog.=) 'ShareUpdateExclusiveLock' AND
			   l.relation OPERATOR(pg_catalog.=) ANY (SELECT v.oid FROM vacuumed v) AND
			   l.database OPERATOR(pg_catalog.=) (SELECT d.oid FROM pg_catalog.pg_database d
												  WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()))
	)
	SELECT m.name AS relation,
		   m.role,
		   CASE m.role WHEN 'current' THEN COALESCE(m.last_packed_at, ring.opened_at) END AS opened_at,
		   CASE m.role WHEN 'previous' THEN m.last_packed_at END AS sealed_at,
		   CASE m.role WHEN 'current' THEN ring.counted_at OPERATOR(pg_catalog.-)
										   LEAST(ring.counted_at, COALESCE(m.last_packed_at, ring.opened_at))
					   ELSE m.age END AS age,
		   m.records AS rows_estimate,
		   m.bytes,
		   n.step AS next_step,
		   CASE wait.kind
			   WHEN 'pause' THEN pg_catalog.format('paused: %s', pause.reason)
			   WHEN 'lock' THEN s.blocker
			   WHEN 'age' THEN pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN 'transaction' THEN COALESCE(held.name, pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN 'maintenance' THEN 'the next maintenance run'
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   ring.retention,
		   CASE WHEN ring.retention OPERATOR(pg_catalog.=) ring.configured_retention THEN 'idem_set_retention'
				WHEN ring.retention OPERATOR(pg_catalog.=) ring.min_retention THEN 'idem_set_min_retention'
				WHEN ring.retention OPERATOR(pg_catalog.=) '14 days' AND ring.configured_retention IS NULL THEN 'default'
				ELSE 'stored' END AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue,
		   CASE WHEN EXISTS (SELECT FROM subscription) THEN ring.packed_records END AS publisher_records,
		   s.last_error,
		   ring.configured_retention,
		   ring.min_retention,
		   wait.kind AS wait_kind,
		   CASE wait.kind
			   WHEN 'lock' THEN s.remedy
			   WHEN 'transaction' THEN COALESCE(held.hint, 'SELECT pid, application_name, client_addr FROM pg_stat_replication; '
														   '-- the vacuum follows when the oldest query on the standby has ended')
		   END AS wait_hint
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current'
		 LEFT JOIN idem_inbox_private._idem_stall() s ON m.role OPERATOR(pg_catalog.=) 'current'
		 LEFT JOIN LATERAL (
			 (SELECT h.name, h.hint FROM holder h
			  WHERE n.older_than IS NOT NULL AND h.age OPERATOR(pg_catalog.>=) pg_catalog.age(n.older_than::pg_catalog.xid)
			  ORDER BY h.rank, h.age DESC, h.since LIMIT 1)
			 UNION ALL
			 (SELECT h.name, h.hint FROM vacuum_holder h
			  WHERE n.older_than IS NULL AND n.step OPERATOR(pg_catalog.=) 'vacuum' LIMIT 1)
		 ) held ON true
		 CROSS JOIN LATERAL (VALUES (CASE
			 WHEN n.step IS NULL THEN NULL
			 WHEN pause.reason IS NOT NULL THEN 'pause'
			 WHEN s.blocker IS NOT NULL AND (s.is_certain OR s.last_error IS NOT NULL) THEN 'lock'
			 WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN 'age'
			 WHEN n.older_than IS NOT NULL OR held.name IS NOT NULL THEN 'transaction'
			 ELSE 'maintenance' END)) wait(kind);
COMMENT ON VIEW idem_generation IS
'where records are stored, with estimated rows and bytes. role: current (recent and unfinished records; this row also shows the next maintenance step and what it waits for), previous (packed history; age is that of its oldest record) or draining (a table of an older version that maintenance is emptying)';
COMMENT ON COLUMN idem_generation.overdue IS
'how long the next step has been waiting, or a backlog has lasted';
COMMENT ON COLUMN idem_generation."table" IS
'the same as relation, under its name in the first release';
COMMENT ON COLUMN idem_generation.retention IS
'the retention that maintenance applies';
COMMENT ON COLUMN idem_generation.retention_source IS
'default, idem_set_retention, idem_set_min_retention, or stored if a restore or the obsolete idem_inbox.retention has lengthened it';
COMMENT ON COLUMN idem_generation.paused IS
'why maintenance stands still until an operator acts; normally NULL';
COMMENT ON COLUMN idem_generation.subscription IS
'the subscription that writes the extension''s tables, if any';
COMMENT ON COLUMN idem_generation.publisher_records IS
'on a subscriber, how many packed records the publisher has';
COMMENT ON COLUMN idem_generation.last_error IS
'why the background worker could not maintain the database at its last visit; normally NULL';
COMMENT ON COLUMN idem_generation.configured_retention IS
'what idem_set_retention() has stored, if anything';
COMMENT ON COLUMN idem_generation.min_retention IS
'what idem_set_min_retention() has stored, if anything';
COMMENT ON COLUMN idem_generation.wait_kind IS
'waits_for as a code: age, transaction, lock, pause or maintenance';
COMMENT ON COLUMN idem_generation.wait_hint IS
'for a transaction or a lock, SQL for a superuser to review and run';
GRANT SELECT ON idem_generation TO pg_monitor;
