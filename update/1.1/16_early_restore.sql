--
-- Early layout: restore owners, privileges and dependent objects.
--
DO $early$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	object record;
	command pg_catalog.text;
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	SET LOCAL search_path = pg_catalog, pg_temp;

	-- New objects get the owner and privileges that installation would give them.
	FOR object IN
		SELECT m.target, m.name, COALESCE(s.owner, ring.owner)::regrole AS owner
		FROM pg_temp.idem_member m
			 LEFT JOIN pg_temp.idem_saved_privilege s USING (classid, name, attname)
			 JOIN pg_temp.idem_saved_privilege ring
			   ON ring.name = 'idem_ring' AND ring.attname = ''
		WHERE m.attname = ''
		  AND (m.objid <> s.objid OR m.name IN (
			   'idem_kept', 'idem_departures', 'idem_claim_strict', 'idem_dead',
			   'idem_failures', 'idem_forget_many', 'idem_unregister',
			   'idem_short_id', 'idem_check', 'idem_filter_rows',
			   'idem_filter_denies', 'idem_filter_handler', 'idem_text_handler'))
	LOOP
		EXECUTE format('ALTER %s OWNER TO %s', object.target, object.owner);
		IF starts_with(object.target, 'ROUTINE') THEN
			EXECUTE format('REVOKE ALL ON %s FROM PUBLIC', object.target);
		END IF;
		IF object.name IN ('idem_attention', 'idem_failing') THEN
			EXECUTE format('GRANT SELECT ON %s TO pg_monitor', object.target);
		ELSIF object.name = 'idem_failing_rows' THEN
			EXECUTE format('GRANT EXECUTE ON %s TO pg_monitor', object.target);
		END IF;
	END LOOP;

	-- Replay the saved privileges, each as its grantor.
	FOR object IN
		SELECT m.target, m.acl, s.acl AS saved_acl,
			   '(' || quote_ident(NULLIF(attname, '')) || ')' AS columns
		FROM pg_temp.idem_member m
			 LEFT JOIN pg_temp.idem_saved_privilege s USING (classid, name, attname)
		WHERE name IN (SELECT name FROM pg_temp.idem_saved_privilege)
		  AND m.acl IS DISTINCT FROM s.acl
		ORDER BY attname
	LOOP
		FOR command IN
			SELECT format('REVOKE ALL %s ON %s FROM %s CASCADE', object.columns, object.target,
						  COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC'))
			FROM aclexplode(object.acl) GROUP BY grantee
			UNION ALL
			SELECT format('SET LOCAL ROLE %s; GRANT %s %s ON %s TO %s %s; SET LOCAL ROLE %L',
						  grantor::regrole, privilege_type, object.columns, object.target,
						  COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC'),
						  CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END,
						  current_setting('role'))
			FROM aclexplode(object.saved_acl)
		LOOP
			CALL pg_temp.idem_execute_outside_extension(command);
		END LOOP;
	END LOOP;

	FOR object IN SELECT * FROM pg_temp.idem_saved_dependent LOOP
		BEGIN
			CALL pg_temp.idem_execute_outside_extension(object.attach);
		EXCEPTION WHEN invalid_table_definition THEN
			-- The view returns a message_id, whose type has changed.
			CALL pg_temp.idem_execute_outside_extension(object.attach_with_casts);
		END;
	END LOOP;

	DROP TABLE pg_temp.idem_saved_privilege, pg_temp.idem_saved_dependent;
	DROP VIEW pg_temp.idem_member;
	DROP PROCEDURE pg_temp.idem_execute_outside_extension(text);
	PERFORM set_config('search_path', script_path, true);

	RAISE WARNING 'some calls of the early 1.0 release of idem_inbox have changed' USING
		DETAIL = 'idem_begin() now returns (outcome, attempt), idem_complete() returns a boolean instead of a count, attempt numbers continue after idem_abandon(), and idem_inbox.lease defaults to 5min instead of 0.',
		HINT = 'To run existing programs unchanged, run CREATE EXTENSION idem_inbox_compat, put idem_compat first in the search_path of their roles, and set idem_inbox.lease.';
END
$early$;

