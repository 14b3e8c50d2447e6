# A call that has waited for an unsent message keeps the lease that was granted meanwhile.
# So a lease at the end of a permutation gets no message.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('c'), idem_claim('m', 'c');
	CREATE TABLE ids AS SELECT idem_send('a', 'body') AS a, idem_send('b', 'body') AS b;
	CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
	CREATE TRIGGER pause BEFORE UPDATE ON idem_outbox EXECUTE FUNCTION pause();
}

teardown
{
	DROP TRIGGER pause ON idem_outbox;
	DROP FUNCTION pause();
	DROP TABLE ids;
}

session first
step begin			{ BEGIN; }
step pause			{ SELECT FROM pg_advisory_xact_lock(1); }
step lease			{ SELECT destination, try FROM idem_unsent_lease('c', 10, '0', '1 hour'); }
step renew_b		{ SELECT cardinality(idem_unsent_renew('c', ARRAY[b], ARRAY[0], '1 hour')) FROM ids; }
step attempt_a		{ SELECT outcome FROM ids, idem_begin('effect:' || a, 'c'); }
step lock_a			{ SELECT FROM idem_outbox, ids WHERE id = a FOR UPDATE OF idem_outbox; }
step commit			{ COMMIT; }

session second
step short_lease	{ SELECT destination, try FROM idem_unsent_lease('c', 10, '0', '0'); }
step release_a		{ SELECT idem_unsent_release('c', ARRAY[a], ARRAY[1]) FROM ids; }
step fail_a			{ SELECT idem_unsent_fail(a, 'down') FROM ids; }
step park_a			{ SELECT idem_unsent_fail(a, 'down', retry => false) FROM ids; }
step dismiss_cause	{ SELECT idem_settle_cause('c', 'unsent', 'down', 'dismiss'); }
step skip			{ SELECT idem_settle('m', 'c', 'unsent', 'skip'); }
step sent_a			{ SELECT idem_sent(ARRAY[a]) FROM ids; }

permutation short_lease begin lease release_a commit lease
permutation begin lease fail_a commit lease

# Deleting "a" is about to wake "b" when the handler renews its own try of that.
permutation lease begin pause sent_a renew_b commit lease

# A dismissal that has waited for an effect's message sees the attempt that has begun meanwhile.
permutation park_a begin attempt_a lock_a dismiss_cause commit
permutation park_a begin attempt_a lock_a skip commit

# A runner locks the record first, so a dismissal that has the message must not wait for that.
permutation park_a begin attempt_a dismiss_cause lock_a commit
