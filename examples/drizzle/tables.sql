-- The tables of src/schema.ts. The database's owner runs this, and the service logs in as app.
CREATE TABLE IF NOT EXISTS stock (title text PRIMARY KEY, reserved integer NOT NULL);
CREATE TABLE lost_message (
    message_id text,
    consumer text,
    body text NOT NULL,
    PRIMARY KEY (message_id, consumer)
);
GRANT SELECT, INSERT, UPDATE ON stock TO app;
GRANT SELECT, INSERT ON lost_message TO app;
