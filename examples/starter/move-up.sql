-- Replaces the starter inbox with a full edition, in one transaction.
-- Read docs/start/moving-up.md first.
--     psql -v portable=portable/idem_inbox.sql -f move-up.sql      (as the starter's owner)
--     psql -f move-up.sql                                          (the extension; as a superuser)
-- Add -v app=ROLE to choose the role that the consumers will belong to.  Afterwards, restart the consumers.

\set ON_ERROR_STOP on
BEGIN ISOLATION LEVEL READ COMMITTED;       -- to see the claims that commit while LOCK waits
SET LOCAL lock_timeout = '5s';
SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL row_security = off;               -- a policy must not hide any id
\if :{?app}
    SET LOCAL idem.app = :'app';
\endif

LOCK inbox.consumer, inbox.processed;       -- in the order in which a claim locks them
DROP TRIGGER require_finish ON inbox.processed;
DROP FUNCTION inbox.require_finish, inbox.idem_claim, inbox.idem_complete, inbox.idem_maintain;
DROP FUNCTION IF EXISTS inbox.idem_health;  -- a copy from before 3.1 has none

\if :{?portable}
    SET LOCAL idem.schema = inbox;
    \i :portable
\else
    CREATE EXTENSION idem_inbox SCHEMA inbox;
\endif

DO $$
DECLARE
    starter pg_class := (SELECT c FROM pg_class c WHERE oid = 'inbox.processed'::regclass);
    starter_owner name := pg_get_userbyid(starter.relowner);
    chosen name := nullif(current_setting('idem.app', true), '');
    grantees name[] := ARRAY(SELECT DISTINCT rolname FROM aclexplode(starter.relacl) JOIN pg_roles ON oid = grantee
                             WHERE privilege_type = 'INSERT' AND grantee <> starter.relowner);
    app name := coalesce(chosen, CASE WHEN cardinality(grantees) = 1 THEN grantees[1] END, starter_owner);
    orphans text[] := ARRAY(SELECT consumer FROM inbox.processed EXCEPT SELECT name FROM inbox.consumer);
    shortest interval := (SELECT min(retention) FROM inbox.consumer);
    maintainers name[] := ARRAY(SELECT rolname FROM pg_roles WHERE has_table_privilege(oid, starter.oid, 'DELETE')
                                AND NOT rolsuper AND NOT starts_with(rolname, 'pg_'));
    publications name[] := ARRAY(SELECT DISTINCT pubname FROM pg_publication_tables
                                 WHERE format('%I.%I', schemaname, tablename) IN (
                                     SELECT 'inbox.processed' UNION SELECT relid::text FROM pg_partition_tree(starter.oid)));
    losers name[];
    maintainer name;
BEGIN
    IF orphans <> '{}' THEN
        RAISE 'inbox.processed has ids of the deleted consumers %', orphans USING ERRCODE = '55000',
            HINT = 'Add those consumers to inbox.consumer again, or delete their rows from inbox.processed.';
    END IF;

    -- The roles that could claim by any grant or membership, and no longer can.  The inbox's owner acts for all.
    losers := ARRAY(SELECT rolname FROM pg_roles
                    WHERE has_any_column_privilege(oid, starter.oid, 'INSERT') AND NOT starts_with(rolname, 'pg_')
                      AND NOT pg_has_role(oid, app, 'USAGE') AND NOT pg_has_role(oid, current_user, 'USAGE')
                    ORDER BY rolname);
    IF chosen IS NULL AND EXISTS (SELECT FROM unnest(losers) loser WHERE NOT pg_has_role(loser, starter_owner, 'USAGE')) THEN
        RAISE 'a consumer will belong to one role, so the roles % could no longer claim', losers USING ERRCODE = '55000',
            HINT = 'Name the application''s role with -v app=ROLE. Grant that role to any other that must claim.';
    ELSIF losers <> '{}' THEN
        RAISE WARNING 'the roles % can no longer claim', losers
            USING HINT = format('If one of them must claim, grant it the role %I.', app);
    END IF;

    IF publications <> '{}' THEN
        RAISE WARNING 'the move replaces inbox.processed, which is in the publications %', publications
            USING DETAIL = 'A subscriber will either stop at the new tables, or get your work without its ids.',
                  HINT = 'Follow "Logical replication" in docs/start/moving-up.md.';
    END IF;

    PERFORM inbox.idem_setup('{}', role => starter_owner, guards => true);
    PERFORM inbox.idem_grant(app, 'consumer');

    -- A role that could expire ids keeps that call, through its group if it has one.
    FOR maintainer IN SELECT m FROM unnest(maintainers) m
                      WHERE NOT EXISTS (SELECT FROM unnest(maintainers) g WHERE g <> m AND pg_has_role(m, g, 'USAGE'))
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION inbox.idem_maintain() TO %I', maintainer);
    END LOOP;

    -- A role that could read the ids keeps idem_health().
    PERFORM inbox.idem_grant(rolname, 'monitor') FROM aclexplode(starter.relacl) JOIN pg_roles ON oid = grantee
    WHERE privilege_type = 'SELECT' AND grantee <> starter.relowner;

    -- The editions apply the longer of the database's retention and the consumer's.  They also count
    -- a month as 30 days and a year as 360, whereas the starter follows the calendar.
    IF shortest < '14 days' THEN
        PERFORM inbox.idem_set_retention(shortest);
    END IF;
    PERFORM inbox.idem_register(name, retention + make_interval(days => extra_days::int), owner => app)
    FROM inbox.consumer, LATERAL (SELECT extract(month FROM retention) + 6 * extract(year FROM retention)) e(extra_days);

    PERFORM count(inbox.idem_import(message_id, consumer, claimed_at)) FROM inbox.processed;
END $$;

DROP TABLE inbox.processed, inbox.consumer;
COMMIT;
