--
-- Removing a consumer
--
CREATE PROCEDURE idem_unregister(consumer text, unfinished bool DEFAULT false)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'advanced: for operators, waits for open claims, then removes a consumer; its records are hidden, and expire as usual. unfinished: also forget its unfinished records, and dismiss its stored messages. Errors: 42704 for an unknown consumer, 55000 if it has unfinished records, open stored messages or unsent messages';
REVOKE ALL ON PROCEDURE idem_unregister(text, bool) FROM PUBLIC;
