# A consumer is changed, given away or unregistered in the middle of a call.

setup
{
	CALL test.empty_inbox();
	CREATE EXTENSION idem_test;
	CREATE ROLE regress_idem_former;
	SELECT idem_grant('regress_idem_former', 'operator'), idem_register('c', owner => 'regress_idem_former');
	SELECT idem_claim('00001', 'c'), idem_claim('10001', 'c');
}

teardown
{
	DROP EXTENSION idem_test;
	DROP OWNED BY regress_idem_former;
	DROP ROLE regress_idem_former;
}

session caller
step as_owner		{ SET ROLE regress_idem_former; }
step stop			{ SELECT FROM idem_test_stop_at('looked', 1); }
step claim			{ SELECT idem_claim_position('s', 1, 'c', after => -1); }
step seen			{ SELECT idem_seen('00001', 'c'); }
step forget_batches
{
	DO $$
	DECLARE
		ids text[] := ARRAY(SELECT to_char(n, 'FM00000') FROM generate_series(1, 10001) n);
		forgotten bigint;
	BEGIN
		CALL idem_forget_many('c', message_ids => ids, records => forgotten);
	END $$;
}
teardown			{ RESET ROLE; }

session other
step pause			{ BEGIN; SELECT FROM pg_advisory_xact_lock(1); }
step lock_manifest	{ BEGIN; LOCK idem_manifest; }
step lock_record	{ BEGIN; SELECT idem_forget('00001', 'c'); }
step change			{ BEGIN; UPDATE idem_consumer SET lease = '1 hour'; }
step give_away		{ SELECT FROM idem_register('c', owner => current_user); }
step copy			{ SELECT idem_claim_position('s', 1, 'c', after => -1); }
step commit			{ COMMIT; }

# idem_unregister() waits for this transaction between marking the consumer and deleting it.
session elder
step elder_begin	{ BEGIN; SELECT FROM pg_current_xact_id(); }
step elder_end		{ COMMIT; }

session admin
step unregister		{ CALL idem_unregister('c'); }
step consumers		{ SELECT name FROM idem_consumer; }
step records		{ SELECT message_id FROM idem_inbox; }

# Two copies of a position are not claimed for the old consumer and the new one.
permutation pause stop claim unregister copy commit

# After waiting for a change, idem_unregister() still refuses claims, and still deletes the consumer.
permutation elder_begin change unregister commit claim elder_end
permutation elder_begin unregister change elder_end commit consumers

# The former owner is refused from its next call or batch on.
permutation as_owner lock_manifest seen give_away commit seen
permutation as_owner lock_record forget_batches give_away commit records
