-- Lists the triggers, keys, rules and functions through which another role's code could run as the
-- extension's owner.  It changes nothing, and works on every version.  It returns no rows for an
-- inbox that a superuser owns, and to which nothing has been added.
-- See docs/operations/security.md#other-roles-code.

WITH member AS (
  SELECT classid, objid FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
  WHERE e.extname = 'idem_inbox' AND d.deptype = 'e')
SELECT pg_get_triggerdef(oid) AS review FROM pg_trigger
WHERE NOT tgisinternal AND ('pg_class'::regclass, tgrelid) IN (TABLE member)
  AND (('pg_proc'::regclass, tgfoid) NOT IN (TABLE member) OR
       substring(pg_get_triggerdef(oid) FROM ' WHEN (.*) EXECUTE ') NOT IN (
         $$((new.ctid < '(1,0)'::tid))$$, $$((new.received AND (new.settled_at IS NOT NULL)))$$,
         $$(((new.place)::text = current_setting('idem.last_place'::text, true)))$$))
UNION ALL
SELECT format('foreign key %I of table %s', conname, conrelid::regclass) FROM pg_constraint
WHERE ('pg_class'::regclass, confrelid) IN (TABLE member)
UNION ALL
SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE rulename <> '_RETURN' AND ('pg_class'::regclass, ev_class) IN (TABLE member)
UNION ALL
SELECT DISTINCT format('%s uses %s', pg_describe_object(classid, objid, objsubid), pg_describe_object(refclassid, refobjid, 0))
FROM pg_depend
WHERE (classid, objid) IN (
    SELECT * FROM member WHERE classid IN ('pg_class'::regclass, 'pg_type'::regclass) UNION
    SELECT classid, objid FROM pg_depend
    WHERE deptype IN ('a', 'i') AND (refclassid, refobjid) IN (TABLE member) AND classid <> 'pg_trigger'::regclass)
  AND refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass) AND (refclassid, refobjid) NOT IN (TABLE member)
UNION ALL
SELECT format('%s belongs to %I', pg_describe_object(classid, objid, 0), rolname)
FROM pg_shdepend s JOIN pg_roles r ON r.oid = s.refobjid AND NOT r.rolsuper
     JOIN pg_database db ON db.oid = s.dbid AND db.datname = current_database()
WHERE s.deptype = 'o' AND (classid, objid) IN (
  TABLE member UNION SELECT tableoid, oid FROM pg_proc WHERE pronamespace = to_regnamespace('idem_inbox_private'));
