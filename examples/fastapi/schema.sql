-- Run this as the database's owner, after steps 1 and 2 of docs/start/production.md.

CREATE TABLE IF NOT EXISTS stock (title text PRIMARY KEY, reserved int NOT NULL DEFAULT 0);

-- Alert on this table.  Some of each message's writes may have committed, so check and finish its work manually.
CREATE TABLE lost_message (
    consumer   text NOT NULL,
    message_id text NOT NULL,
    body       bytea NOT NULL,
    lost_at    timestamptz NOT NULL DEFAULT now()
);

GRANT SELECT, INSERT, UPDATE ON stock, lost_message TO app;
