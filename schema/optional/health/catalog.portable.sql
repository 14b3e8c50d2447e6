---- The checks of idem_health() that read only the system catalogs

-- Each check returns its findings; a check without any is ok.  Others are in the shared SQL,
-- and so is idem_health(), which lists them all.

CREATE OR REPLACE FUNCTION @schema@._idem_health_indexes(OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT 'error', format('Table %s has no unique index on (%s).', k.relation, k.columns),
		   format('ALTER TABLE @schema@.%s ADD %s (%s)%s; -- after deleting any duplicate rows', k.relation, k.kind, k.columns,
				  CASE k.relation WHEN 'idem_outbox' THEN ' WITH (fillfactor = 45)' END)
	FROM (VALUES ('idem_record', 'PRIMARY KEY', 'consumer_id, message_id'),
				 ('idem_stream', 'PRIMARY KEY', 'consumer_id, stream'),
				 ('idem_quarantine', 'PRIMARY KEY', 'consumer_id, message_id, fingerprint'),
				 ('idem_letter', 'PRIMARY KEY', 'consumer_id, message_id, superseded'),
				 ('idem_unfinished', 'PRIMARY KEY', 'consumer_id, received_at, message_id'),
				 ('idem_resolution', 'PRIMARY KEY', 'resolved_at, consumer, message_id'),
				 ('idem_wakeup', 'PRIMARY KEY', 'consumer_id, vacant, noted_at, id'),
				 ('idem_outbox', 'PRIMARY KEY', 'id'),
				 ('idem_consumer', 'PRIMARY KEY', 'consumer_id'),
				 ('idem_consumer', 'UNIQUE', 'name')) k(relation, kind, columns)
	WHERE NOT EXISTS (SELECT FROM pg_index
					  WHERE indrelid = ('@schema@.' || k.relation)::regclass AND indisunique AND indisvalid AND indimmediate
						AND split_part(pg_get_indexdef(indexrelid), ' WITH (', 1) LIKE format('%%USING btree (%s)', k.columns))
	UNION ALL
	-- Without these, calls are only slower.
	SELECT 'warning', format('Index %s is missing.', x.name),
		   format('CREATE INDEX %s ON @schema@.%s %s;', x.name, x.relation, x.clause)
	FROM (VALUES
		('idem_quarantine', 'idem_quarantine_letters', '(consumer_id, last_at) WHERE fingerprint = '''''),
		('idem_letter', 'idem_letter_next',
		 '(consumer_id, due_at, first_at) WHERE due_at IS NOT NULL AND settled_at IS NULL AND held IS NOT TRUE'),
		('idem_letter', 'idem_letter_line', '(consumer_id, key, held, place) WHERE key IS NOT NULL AND settled_at IS NULL'),
		('idem_outbox', 'idem_outbox_claim', '(message_id, consumer_id, stored_at) WITH (fillfactor = 45)'),
		('idem_outbox', 'idem_outbox_age', '(consumer_id, stored_at) WITH (fillfactor = 45)'),
		('idem_outbox', 'idem_outbox_new', '(consumer_id, stored_at NULLS FIRST) WHERE due_at IS NULL'),
		('idem_outbox', 'idem_outbox_stream', '(consumer_id, stream, stream_position, stored_at) WHERE stream IS NOT NULL'),
		('idem_outbox', 'idem_outbox_next', '(consumer_id, held, due_at) WHERE due_at IS NOT NULL AND parked IS NULL'),
		('idem_outbox', 'idem_outbox_ordered', '(consumer_id, ordering_key, place) WHERE ordering_key IS NOT NULL'),
		('idem_outbox', 'idem_outbox_route',
		 '(consumer_id, ((jsonb_typeof(headers -> (chr(36) || ''idem_send'') -> ''idempotency_key'') = ''string'') IS TRUE), '
		 'destination COLLATE "C", due_at, stored_at) WHERE held IS NULL AND parked IS NULL'),
		('idem_outbox', 'idem_outbox_effect',
		 '(hashtext(headers #>> ARRAY[chr(36) || ''idem_send'', ''idempotency_key''])) '
		 'WHERE headers #>> ARRAY[chr(36) || ''idem_send'', ''idempotency_key''] IS NOT NULL')) x(relation, name, clause)
	WHERE to_regclass('@schema@.' || x.name) IS NULL
	UNION ALL
	SELECT 'warning', format('Index %s is not valid.', indexrelid::regclass),
		   format('DROP INDEX CONCURRENTLY %s; -- unless it is being built', indexrelid::regclass)
	FROM pg_index WHERE indrelid = ANY (@schema@._idem_tables()) AND NOT indisvalid
$$;

CREATE OR REPLACE FUNCTION @schema@._idem_health_triggers(OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT * FROM @schema@._idem_trigger_findings()
	UNION ALL
	SELECT * FROM @schema@._idem_foreign_key_findings()
$$;

CREATE OR REPLACE FUNCTION @schema@._idem_health_publications(OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT * FROM @schema@._idem_health_publishing()
	UNION
	SELECT 'warning', format('Table %s has not been copied from the publisher.', srrelid::regclass),
		   'SELECT * FROM pg_stat_subscription_stats; -- if the copy fails, see the log; '
		   'on the publisher, the role needs idem_grant(role, ''replication'')'
	FROM pg_subscription_rel WHERE srrelid = ANY (@schema@._idem_tables()) AND srsubstate NOT IN ('s', 'r')
	  AND @schema@._idem_subscription() IS NOT NULL
	UNION
	SELECT 'warning', format('Subscription %I copies part of the inbox, but not %s.', subname, relation),
		   format('ALTER SUBSCRIPTION %I REFRESH PUBLICATION; -- after adding it on the publisher', subname)
	FROM @schema@._idem_subscription() subname, unnest(@schema@._idem_tables()) relation
	WHERE subname IS NOT NULL AND relation NOT IN (SELECT srrelid FROM pg_subscription_rel)
$$;

CREATE OR REPLACE FUNCTION @schema@._idem_health_privileges(OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	WITH open_to_public AS (
		SELECT oid::regprocedure::text AS signature, proacl IS NULL AS lost_privileges
		FROM pg_proc
		WHERE pronamespace = '@schema@'::regnamespace AND prosecdef AND has_function_privilege('public', oid, 'EXECUTE')
		  AND obj_description(oid, 'pg_proc') LIKE '%part of idem_inbox, portable edition%'
	)
	SELECT DISTINCT 'warning', format('Role %s may write to %s.', grantee, relation),
		   format('REVOKE INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER ON %s FROM %s CASCADE;', relation, grantee)
	FROM (SELECT c.oid::regclass, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
		  FROM pg_class c, aclexplode(c.relacl) a
		  WHERE c.oid = ANY (@schema@._idem_tables()) AND a.grantee <> c.relowner
			AND a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER')) w(relation, grantee)
	UNION ALL
	SELECT 'warning', format('PUBLIC may execute %s.', signature),
		   format('REVOKE ALL ON ROUTINE %s FROM PUBLIC;', signature)
	FROM open_to_public WHERE NOT lost_privileges
	UNION ALL
	SELECT 'warning',
		   format('PUBLIC may execute %s functions, as after a restore without privileges. '
				  'Run idem_inbox.sql again, and then repeat your grants.', count(*)),
		   format('REVOKE ALL ON ROUTINE %s FROM PUBLIC;', string_agg(signature, ', ' ORDER BY signature))
	FROM open_to_public WHERE lost_privileges HAVING count(*) > 0
	UNION ALL
	SELECT 'warning', format('Role %s owns the schema, so it can drop and replace parts of the inbox.', owner::regrole),
		   format('ALTER SCHEMA @schema@ OWNER TO %I;', current_user)
	FROM (SELECT CASE n.nspowner WHEN 'pg_database_owner'::regrole THEN d.datdba ELSE n.nspowner END
		  FROM pg_namespace n, pg_database d
		  WHERE n.oid = '@schema@'::regnamespace AND d.datname = current_database()) s(owner)
	WHERE NOT pg_has_role(owner, current_user, 'MEMBER')
	UNION ALL
	-- The functions run as the tables' owner, whom row security affects only if it is forced.
	SELECT 'error', format('Row security hides rows of %s from its owner.', relation),
		   format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY;', relation)
	FROM unnest(@schema@._idem_tables()) relation WHERE row_security_active(relation)
	UNION ALL
	SELECT * FROM @schema@._idem_health_grants()
	UNION ALL
	SELECT * FROM @schema@._idem_health_owners(format('role %I or a superuser', current_user))
$$;

ALTER FUNCTION @schema@.idem_health() @definer@;
