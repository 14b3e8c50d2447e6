--
-- The shared functions and views, which the portable edition has too
--
DO $shared$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	private record;
	script pg_catalog.text := $script$
@shared@
$script$;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	-- A table stands for its view in the private schema.
	script := replace(script, '@private@.idem_', '@private@._idem_');
	script := replace(script, '@private@', 'idem_inbox_private');
	script := replace(script, '@citus@', 'idem_inbox_citus');
	script := replace(script, '@edition@', 'extension');
	script := replace(script, '@settings@',
		'SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off');
	script := replace(script, '@index_order@', 'SET enable_sort = off SET enable_bitmapscan = off');
	script := replace(script, '@refuse_foreign_triggers@', 'idem_inbox_private._idem_require_usable()');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@oldest_table@', 'idem_generation_1');
	script := replace(script, '@letter_table@',
		$$(SELECT oid::regclass FROM pg_class WHERE relname = 'idem_letter' AND relnamespace = @home@)$$);
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@',
		$$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@owner@',
		$$(SELECT extowner::regrole FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg(format('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
								  FROM @schema@.idem_%s WHERE completed_at IS NULL', suffix), ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend
				   WHERE classid = 'pg_class'::regclass AND deptype = 'e'
					 AND objid = to_regclass(home || '.idem_attention')) THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);
	IF to_regclass('idem_inbox_private._idem_attention') IS NULL THEN
		EXECUTE format('CREATE VIEW idem_inbox_private._idem_attention AS
						SELECT consumer, state, since, due_at, entry FROM %s.idem_attention', home);
	END IF;

	-- Default privileges do not apply to private objects.
	FOR private IN
		SELECT o.name, concat_ws(', ', 'PUBLIC', (
			SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(o.acl) a
			WHERE a.grantee NOT IN (0, o.owner))) AS grantees
		FROM (SELECT 'SCHEMA ' || nspname, oid, nspowner, nspacl FROM pg_namespace
			  UNION ALL
			  SELECT 'FUNCTION ' || oid::regprocedure, pronamespace, proowner, proacl FROM pg_proc
			  UNION ALL
			  SELECT oid::regclass::text, relnamespace, relowner, relacl FROM pg_class
			 ) o(name, namespace, owner, acl)
		WHERE o.namespace = 'idem_inbox_private'::regnamespace
	LOOP
		EXECUTE format('REVOKE ALL ON %s FROM %s', private.name, private.grantees);
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;

COMMENT ON FUNCTION idem_cause(text) IS
'advanced: an error with its ids, values, URL paths and credentials masked; see idem_causes';
COMMENT ON FUNCTION idem_error_text(text) IS
'advanced: an error that a client package has stored, with the escapes of printable characters decoded';
COMMENT ON FUNCTION idem_body_text(bytea, jsonb) IS
'advanced: a body or a payload as text; NULL if it is not text in UTF-8';
COMMENT ON FUNCTION idem_grant(name, text) IS
'core: for the inbox''s owner, grants a role what an application, consumer, operator, monitor, backup, replication or test suite needs, including USAGE on the schema. An application acts for every consumer';
COMMENT ON FUNCTION idem_setup(text[], name, bool) IS
'core: prepares the inbox for one application: grants its role, by default the database''s owner, what a consumer, an operator and a backup need, registers the consumers, and turns off auto_register if the inbox is unused or guards is true. Errors: 42501 for another application''s consumer or a right that the caller lacks, 42704 for an unknown role';
COMMENT ON FUNCTION idem_set_min_retention(interval) IS
'core: lengthens the retention to at least this, and lets no call or setting shorten it below that. The minimum only rises, until NULL removes it';
COMMENT ON FUNCTION idem_reset() IS
'advanced: for tests, deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
COMMENT ON FUNCTION idem_age(interval) IS
'advanced: for tests, makes everything stored that much older, leases included; idem_maintain() then expires what is due';
COMMENT ON FUNCTION idem_use_citus() IS
'advanced: for the inbox''s owner, on a Citus coordinator, makes claims commit atomically with the work on other nodes, and refuses claims on those nodes';
