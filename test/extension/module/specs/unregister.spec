# A consumer goes while one of two copies of a message is being claimed: that one
# is committed before, or it is the next consumer's, as the other copy is.

setup
{
	CALL test.truncate_inbox();
	CREATE EXTENSION idem_test;
	SELECT idem_register('mail');
}

teardown
{
	DROP EXTENSION idem_test;
}

session stopped
step stop_looked		{ SELECT idem_test_stop_at('looked', 1); BEGIN; }
step stop_insert		{ SELECT idem_test_stop_at('insert', 1); BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'mail'); }
step claim_many			{ SELECT * FROM idem_claim_many(ARRAY['m-1'], 'mail'); }
step begin				{ SELECT * FROM idem_begin('m-1', 'mail', lease => '0'); }
step commit				{ COMMIT; }

# Keeps the consumer from being deleted, not from being marked.
session elder
step elder_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_end			{ COMMIT; }

session other
step other_claim		{ SELECT idem_claim('m-1', 'mail'); }
step other_attempts		{ SELECT outcome FROM unnest(ARRAY['m-1', 'm-2']) id, idem_begin(id, 'mail', lease => '0'); }
step other_send			{ BEGIN; SELECT idem_complete('m-2', 'mail', attempt => 1), idem_send('events', '') IS NOT NULL AS sent; }
step other_delete		{ DELETE FROM idem_consumer; }
step other_commit		{ COMMIT; }

session admin
step give_up			{ CALL idem_unregister('mail', unfinished => true); }
step unregister			{ CALL idem_unregister('mail'); }
step consumers			{ SELECT name, created_at < 'infinity' AS stays FROM idem_consumer; }
step records			{ SELECT message_id, state FROM idem_inbox; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

# It has looked, but has no transaction id yet: nobody waits for it.
permutation hold stop_looked claim unregister other_claim release commit records
permutation hold stop_looked claim_many unregister other_claim release commit records

permutation elder_begin hold stop_looked claim unregister release commit elder_end records
permutation elder_begin hold stop_looked claim_many unregister release commit elder_end records

# It is about to insert: the consumer goes after it.
permutation hold stop_insert claim unregister other_claim release commit other_claim records
permutation hold stop_insert claim_many unregister other_claim release commit other_claim records

# What has been begun meanwhile keeps the consumer.
permutation hold stop_insert begin unregister release commit consumers other_claim records

# An attempt sends something after the other has been forgotten.  The refusal undoes that.
permutation other_attempts elder_begin give_up other_send elder_end other_commit consumers other_attempts

# Somebody else deletes the consumer meanwhile.
permutation elder_begin unregister other_delete elder_end consumers
