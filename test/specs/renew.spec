# Duplicates that renew their records: none waits for another, whatever becomes
# of the sealed generation meanwhile.

setup
{
	CREATE EXTENSION idem_inbox;
	DO $$ BEGIN PERFORM idem_register('export', renew => true); END $$;
}
setup
{
	SELECT outcome FROM idem_claim_many(ARRAY['m-1', 'm-2'], 'export');
	SELECT idem_maintain();
}
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }
# stores the horizon of the step before
setup					{ SELECT idem_maintain(); }

teardown
{
	DROP EXTENSION idem_inbox;
}

session one
step one_begin			{ BEGIN; }
step one_claim			{ SELECT idem_claim('m-1', 'export'); }
step one_many			{ SELECT * FROM idem_claim_many(ARRAY['m-1', 'm-2'], 'export'); }
step one_commit			{ COMMIT; }
step one_rollback		{ ROLLBACK; }

session two
step two_begin			{ BEGIN; }
step two_claim			{ SELECT idem_claim('m-1', 'export'); }
step two_many			{ SELECT * FROM idem_claim_many(ARRAY['m-2', 'm-1'], 'export'); }
step two_forget			{ SELECT idem_forget('m-1', 'export'); }
step two_commit			{ COMMIT; }
step two_rollback		{ ROLLBACK; }

# Holds back the emptying when its horizon of snapshots has been stored.
session elder
step elder_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am WHERE false; }
step elder_end			{ COMMIT; }

session reader
step reader_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am WHERE false; }
step reader_end			{ COMMIT; }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows
{
	SELECT 'sealed' AS place, message_id FROM idem_generation_1
	UNION ALL
	SELECT 'current', message_id FROM idem_generation_2
	ORDER BY message_id;
}

# Copies of one message.
permutation one_begin one_claim two_claim rows one_commit two_claim rows
permutation one_begin one_claim two_claim one_rollback rows two_claim rows
permutation one_begin one_many two_begin two_many one_commit two_commit rows
permutation one_begin one_claim two_begin two_many one_many two_commit one_commit rows

# It is forgotten meanwhile, or the other way round.
permutation two_begin two_forget one_claim two_commit rows one_claim
permutation two_begin two_forget one_claim two_rollback rows one_claim rows
permutation one_begin one_claim two_forget one_commit rows two_claim
permutation one_begin one_claim two_forget one_rollback rows two_claim

# Nothing is emptied under an open renewal.
permutation one_begin one_claim try_turn one_commit turn rows two_claim
permutation one_begin one_claim try_turn one_rollback turn rows two_claim

# Renewals do not keep the generation from being emptied, though there are
# snapshots from before them.
permutation elder_begin try_turn reader_begin one_claim elder_end turn rows reader_end
