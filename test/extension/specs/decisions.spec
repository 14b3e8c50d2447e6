# Decisions on a whole cause, while others change its letters.

setup
{
	CALL test.empty_inbox();
	SELECT count(idem_fail(id, 'c', 'no account for Ann', 'x')) FROM unnest(ARRAY['a', 'b']) id;
	CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
	CREATE TRIGGER pause AFTER UPDATE ON idem_letter
		FOR EACH ROW WHEN (NEW.settled_as = 'dismissed') EXECUTE FUNCTION pause();
}

teardown
{
	DROP TRIGGER pause ON idem_letter;
	DROP FUNCTION pause();
}

session other
step hold		{ SELECT pg_advisory_lock(1); }
step fail		{ SELECT idem_fail('b', 'c', 'status 503', NULL); }
step release	{ SELECT pg_advisory_unlock(1); }
step erase_a	{ BEGIN; CALL idem_erase('c', ARRAY['a']); }
step commit		{ COMMIT; }

session operator
step dismiss	{ SELECT idem_settle_cause('c', 'letter', 'no account for Ann', 'dismiss'); }
step erase_b	{ CALL idem_erase('c', ARRAY['b']); }
step open		{ SELECT message_id, cause FROM idem_attention; }
step decisions	{ SELECT message_id FROM idem_resolution WHERE action = 'dismiss'; }

# A letter that gets another cause during a dismissal stays open.
permutation hold dismiss fail release open

# The second erasure sees that no message with the cause remains.
permutation dismiss erase_a erase_b commit decisions
