--
-- Noticing that a copy of the database has lost the guards.
--
-- They are settings of the database, which a template or a plain dump leaves behind.  So a row of
-- idem_manifest, which every copy gets, says that they were on, and in which database.  Without
-- the latter, a copy would look like an original whose guards were reset on purpose.
--
CREATE FUNCTION idem_inbox_private._idem_database_stamp() RETURNS int8
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
	SELECT system_identifier # oid::int8 FROM pg_control_system(), pg_database WHERE datname = current_database()
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_database_stamp() FROM PUBLIC;

-- Notes that the guards are on, or else that idem_setup() was told to do without them.
CREATE FUNCTION idem_inbox_private._idem_note_guards(is_declined bool) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	this_database int8 := idem_inbox_private._idem_database_stamp();
	choice text;
	is_noted bool;
BEGIN
	IF EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
			   WHERE d.datname = current_database() AND s.setrole = 0
				 AND s.setconfig @> '{idem_inbox.lone_claim=error, idem_inbox.auto_register=off, idem_inbox.require_finish=on}') THEN
		choice := 'guards_on';
	ELSIF is_declined THEN
		choice := 'guards_off';
	ELSE
		RETURN;
	END IF;

	-- An INSERT makes every session look up its consumers again.
	EXECUTE format($q$SELECT bool_and(stamp = $1 AND kind = $2) FROM %s.idem_manifest WHERE relation = 'pg_database'$q$, home)
	INTO is_noted USING this_database, choice;
	IF is_noted IS NOT TRUE THEN
		EXECUTE format($q$
			DELETE FROM %1$s.idem_manifest WHERE relation = 'pg_database';
			INSERT INTO %1$s.idem_manifest (stamp, kind, relation) VALUES ($1, $2, 'pg_database')$q$, home)
		USING this_database, choice;
	END IF;
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_note_guards(bool) FROM PUBLIC;

-- A copy has made its own choice if it has a note, or any of the settings.  Nobody claims on a subscriber.
CREATE FUNCTION idem_inbox_private._idem_guard_findings()
	RETURNS TABLE (status text, detail text, hint text) LANGUAGE plpgsql
AS $$
DECLARE
	inbox record;
	is_copy bool;
BEGIN
	SELECT extnamespace::regnamespace AS home, extowner::regrole AS owner, extconfig AS tables, d.oid AS database INTO inbox
	FROM pg_extension, pg_database d WHERE extname = 'idem_inbox' AND d.datname = current_database();
	EXECUTE format($q$
		SELECT bool_or(kind = 'guards_on') AND bool_and(stamp <> $1)
		FROM %s.idem_manifest WHERE relation = 'pg_database'$q$, inbox.home)
	INTO is_copy USING idem_inbox_private._idem_database_stamp();
	RETURN QUERY
	SELECT 'warning', 'The guards are off, although they were on in the database that this one was copied from.',
		   format('-- As role %s, repeat your call of %s.idem_setup() with guards => true, or with guards => false to do without them.',
				  inbox.owner, inbox.home)
	WHERE is_copy AND current_setting('idem_inbox.require_finish', true) IS DISTINCT FROM 'on'
	  AND NOT EXISTS (SELECT FROM pg_db_role_setting s, unnest(s.setconfig) setting
					  WHERE s.setdatabase = inbox.database AND s.setrole = 0
						AND setting ~* '^idem_inbox[.](lone_claim|auto_register|require_finish)=')
	  AND NOT EXISTS (SELECT FROM pg_subscription_rel r JOIN pg_subscription s ON s.oid = r.srsubid
					  WHERE s.subdbid = inbox.database AND r.srrelid = ANY (inbox.tables));
END
$$;
REVOKE ALL ON FUNCTION idem_inbox_private._idem_guard_findings() FROM PUBLIC;
