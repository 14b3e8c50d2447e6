--
-- Four superseded functions and two internal ones are now stubs in the library, which needs no DDL.
-- These are the private functions that only they needed, or scripts that pass a cause of version 1.4.
--
DROP FUNCTION idem_inbox_private._idem_retry_next(int, int), idem_inbox_private._idem_leads_key(int, text, uuid),
	idem_inbox_private._idem_older_cause(text), idem_inbox_private._idem_had_cause(text, text),
	idem_inbox_private._idem_replay_older_cause(int, text, text, timestamptz);

-- @shared health/retries.shared.sql

-- @shared inbox/deliveries.shared.sql

-- @shared inbox/settling.shared.sql

-- @shared letter/retries.shared.sql
