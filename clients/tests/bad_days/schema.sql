-- The installation and the roles of docs/start/production.md.  No role has the inbox on its search path.

CREATE ROLE consumers;
CREATE ROLE app LOGIN IN ROLE consumers;
CREATE ROLE ops LOGIN IN ROLE consumers;
CREATE SCHEMA inbox;

SELECT :'edition' = 'portable' AS is_portable \gset
\if :is_portable
    SET search_path = inbox;
    \ir ../../../portable/idem_inbox.sql
    RESET search_path;
    UPDATE inbox.idem_setting SET auto_register = false;
    ALTER ROLE CURRENT_USER SET idem.require_finish = off;   -- for the tests' own claims
\else
    CREATE EXTENSION idem_inbox SCHEMA inbox;
    ALTER ROLE app SET idem_inbox.auto_register = off;
    ALTER ROLE CURRENT_USER SET idem_inbox.require_finish = off;
\endif

SELECT inbox.idem_grant('app', 'consumer');
SELECT inbox.idem_grant('ops', 'operator');

-- No unique key, so that work that is done twice shows.
CREATE TABLE effect (
    consumer text NOT NULL,
    message_id text NOT NULL,
    done_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
GRANT INSERT ON effect TO app;
GRANT SELECT ON effect TO ops;
