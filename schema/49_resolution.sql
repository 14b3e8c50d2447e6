-- What people decided with idem_resolve().
CREATE TABLE idem_resolution (
	resolved_at	timestamptz NOT NULL,
	consumer	text COLLATE "C" NOT NULL,
	message_id	idem_id NOT NULL,
	action		text NOT NULL,
	changed		bool NOT NULL,
	role		name NOT NULL
) USING heap;
-- No key, but a subscription must find the rows that are deleted.
ALTER TABLE idem_resolution REPLICA IDENTITY FULL;
COMMENT ON TABLE idem_resolution IS
'decisions taken with idem_resolve(), and what idem_forget_many() forgot, by whom and when; kept for twice idem_inbox.retention';
SELECT pg_catalog.pg_extension_config_dump('idem_resolution', '');
