--
-- Erasing data
--
CREATE PROCEDURE idem_erase(
	consumer text, message_ids anycompatiblearray DEFAULT NULL::text[], everything bool DEFAULT false
) AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_erase(text, anycompatiblearray, bool) IS
'advanced: for operators, deletes the records, results, dead letters, mismatches and decisions of these messages, which can then be processed again; with everything, those of all the consumer''s messages, and its stream positions. idem_resolution gets only the number of records. Errors: 22023 unless exactly one of message_ids and everything is given, 42704 for an unknown consumer, 55000 for unfinished attempts or unsent messages and on a subscriber, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_erase(text, anycompatiblearray, bool) FROM PUBLIC;
