-- Installs the extension for a shared inbox, and turns on the guards for the role app.

CREATE SCHEMA IF NOT EXISTS inbox;
CREATE EXTENSION IF NOT EXISTS idem_inbox SCHEMA inbox;
ALTER ROLE app SET idem_inbox.auto_register = off;   -- refuse misspelled consumers
ALTER ROLE app SET idem_inbox.require_finish = on;   -- refuse to commit half-done work
