-- The first step of a move between the editions.  See docs/operations/moving.md.
--
-- It turns off the timeouts that would cancel the move, until the transaction ends.  And it
-- refuses if other objects depend on the inbox in the current schema, which would otherwise
-- stop the move only after the export, or vanish in it.  It changes nothing, and needs no library.

SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;

DO $$
DECLARE
	target pg_catalog.text := pg_catalog.current_schema();
	caller_path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
	-- The same as in uninstall.sql.
	portable_names CONSTANT pg_catalog.name[] := '{
		idem_inbox, idem_attention, idem_streams, idem_dead_letters, idem_failing_consumers, _idem_failing_consumers,
		idem_lines, idem_keyed_letters, idem_ordering_keys, idem_dismissals, idem_causes, idem_backlog, _idem_letters,
		_idem_senders, idem_consumer, idem_record, idem_stream, idem_quarantine, idem_resolution, idem_outbox, idem_letter,
		idem_wakeup, idem_unfinished, idem_setting, idem_sweep, idem_citus, idem_outcome, idem_omitted, _idem_counts}';
	home pg_catalog.oid;
	is_portable pg_catalog.bool;
	dependents pg_catalog.text;
	statements pg_catalog.text;
BEGIN
	-- With the schema in search_path, another role's overloads could be called.
	PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
	home := to_regnamespace(quote_ident(target));
	IF NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = home AND relname = 'idem_consumer') THEN
		RAISE undefined_object USING MESSAGE = 'the first schema in search_path does not hold idem_inbox',
			HINT = 'Put the inbox''s schema first in search_path.';
	END IF;
	is_portable := EXISTS (SELECT FROM pg_class WHERE relnamespace = home AND relname = 'idem_setting');

	-- A DROP removes an object's parts too, and stops at any other object with a normal dependency on one.
	WITH RECURSIVE part (classid, objid) AS (
		SELECT tableoid, oid FROM pg_extension WHERE extname = 'idem_inbox' AND extnamespace = home
		UNION
		SELECT tableoid, oid FROM pg_proc
		WHERE pronamespace = home AND strpos(obj_description(oid, 'pg_proc'), 'part of idem_inbox, portable edition') > 0
		UNION
		SELECT tableoid, oid FROM pg_class WHERE is_portable AND relnamespace = home AND relname = ANY (portable_names)
		UNION
		SELECT tableoid, oid FROM pg_type WHERE is_portable AND typnamespace = home AND typname = ANY (portable_names)
		UNION
		SELECT d.classid, d.objid FROM part p JOIN pg_depend d ON (d.refclassid, d.refobjid) = (p.classid, p.objid)
		WHERE d.deptype <> 'n'
	), dependent AS (
		-- A rule stands for its view, and an expression for its generated column.
		SELECT coalesce(whole.refclassid, d.classid) AS classid, coalesce(whole.refobjid, d.objid) AS objid,
			   coalesce(whole.refobjsubid, d.objsubid) AS objsubid, d.classid = 'pg_attrdef'::regclass AS is_expression
		FROM part p JOIN pg_depend d ON (d.refclassid, d.refobjid) = (p.classid, p.objid)
			 LEFT JOIN pg_depend whole ON (whole.classid, whole.objid, whole.objsubid, whole.deptype) = (d.classid, d.objid, 0, 'i')
		WHERE (d.classid, d.objid) NOT IN (TABLE part)
		UNION ALL
		-- These would go with the inbox's tables, and nothing would fail for lack of them.
		SELECT p.classid, p.objid, 0, false FROM part p LEFT JOIN pg_trigger t ON (t.tableoid, t.oid) = (p.classid, p.objid)
		WHERE p.classid IN ('pg_publication_rel'::regclass, 'pg_policy'::regclass)
		   OR NOT t.tgisinternal AND ('pg_proc'::regclass::oid, t.tgfoid) NOT IN (TABLE part)
	), finding AS (
		SELECT pg_describe_object(d.classid, d.objid, CASE WHEN c.relkind IN ('v', 'm') THEN 0 ELSE d.objsubid END) AS name,
			   CASE WHEN c.relkind IN ('r', 'p', 'f') AND a.attinhcount = 0 THEN
				   format('ALTER TABLE %s ALTER %I %s;', c.oid::regclass, a.attname,
						  CASE WHEN is_expression THEN 'DROP EXPRESSION' WHEN t.typcategory = 'A' THEN 'TYPE text[]' ELSE 'TYPE text' END)
			   END AS statement
		FROM dependent d
			 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (c.oid, d.objsubid)
			 LEFT JOIN pg_type t ON t.oid = a.atttypid
		-- An extension that is listed stands for its members.
		WHERE NOT EXISTS (SELECT FROM pg_depend m JOIN dependent e ON (e.classid, e.objid) = (m.refclassid, m.refobjid)
						  WHERE (m.classid, m.objid, m.deptype) = (d.classid, d.objid, 'e'))
	)
	SELECT string_agg(DISTINCT name, chr(10) ORDER BY name), string_agg(DISTINCT statement, chr(10) ORDER BY statement)
	INTO dependents, statements FROM finding;

	IF dependents IS NOT NULL THEN
		RAISE dependent_objects_still_exist USING MESSAGE = 'cannot move the inbox, because other objects depend on it',
			DETAIL = dependents,
			HINT = 'Save and drop each object that is not a table''s column, and create it again after the move. '
				   'Never use CASCADE, which deletes columns with their data.'
				   || coalesce(' Then run these statements, which keep the columns'' values:' || chr(10) || statements, '');
	END IF;
	PERFORM set_config('search_path', caller_path, true);
END
$$;
