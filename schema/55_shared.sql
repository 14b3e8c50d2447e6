--
-- The functions and views of schema/shared, which the portable edition has too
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

	script := replace(script, '@plans@', 'SET enable_seqscan = off SET enable_sort = off SET enable_bitmapscan = off SET jit = off');
	script := replace(script, '@id_type@', '@schema@.idem_id COLLATE "C"');
	script := replace(script, '@attention_after@', '@schema@.idem_attention_after()');
	script := replace(script, '@lists_payloads@', '@reads_payloads@');
	script := replace(script, '@reads_payloads@',
		$$(SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
		   WHERE relname = 'idem_quarantine' AND relnamespace = @home@)$$);
	script := replace(script, '@home@', $$(SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox')$$);
	script := replace(script, '@unfinished@', (
		SELECT string_agg('SELECT consumer_id, message_id, received_at, lease_until, attempt, detail FROM @schema@.idem_' ||
						  suffix || ' WHERE completed_at IS NULL', ' UNION ALL ')
		FROM unnest('{record,generation_1,generation_2,generation_3}'::text[]) suffix));
	-- Only an update finds these objects in place; anybody else's must not be adopted.
	IF NOT EXISTS (SELECT FROM pg_depend WHERE objid = to_regclass(home || '.idem_attention') AND deptype = 'e') THEN
		script := replace(script, 'CREATE OR REPLACE', 'CREATE');
	END IF;
	EXECUTE replace(script, '@schema@', home::text);

	-- Default privileges do not apply to private functions.
	FOR private IN
		SELECT p.oid::regprocedure AS signature,
			   concat_ws(', ', 'PUBLIC', (SELECT string_agg(a.grantee::regrole::text, ', ') FROM aclexplode(p.proacl) a
										  WHERE a.grantee NOT IN (0, p.proowner))) AS grantees
		FROM pg_proc p JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'e')
		WHERE d.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idem_inbox') AND starts_with(p.proname, '_idem_')
	LOOP
		EXECUTE format('REVOKE ALL ON FUNCTION %1$s FROM %2$s; COMMENT ON FUNCTION %1$s IS %3$L',
					   private.signature, private.grantees, 'internal to idem_inbox');
	END LOOP;
	PERFORM set_config('search_path', script_path, true);
END
$shared$;
