# Records that are kept longer move out of the ring, beside claims and other
# verbs: wherever one is, it is found, before its move commits and after.

setup
{
	CREATE EXTENSION idem_inbox;
	SELECT idem_register('ledger.book', retention => '100 days');
	-- Only the sealed generation grows old.
	CREATE PROCEDURE turn(tries int DEFAULT 3000, INOUT step text DEFAULT NULL)
	LANGUAGE plpgsql AS $$
	BEGIN
		UPDATE idem_ring SET previous_age = '1 year';
		COMMIT;
		CALL test.maintain(tries, NULL, NULL, step);
	END $$;
}
setup
{
	SELECT idem_claim('m-1', 'ledger.book');
	SELECT idem_maintain();
	UPDATE idem_ring SET current_age = '1 year';
}
setup					{ CALL turn(); }
setup					{ CALL turn(); }

teardown
{
	DROP PROCEDURE turn;
	DROP EXTENSION idem_inbox;
}

session ring
step turn				{ CALL turn(); }
step try_turn			{ CALL turn(1); }
step maintain_begin		{ BEGIN; }
step maintain			{ SELECT idem_maintain(); }
step maintain_commit	{ COMMIT; }
step maintain_rollback	{ ROLLBACK; }
step age_record			{ UPDATE idem_kept SET received_at = received_at - interval '101 days'; }
step due				{ UPDATE idem_ring SET kept_block = 0; }
step places				{ SELECT (SELECT count(*) FROM idem_generation_1) AS sealed, (SELECT count(*) FROM idem_kept) AS kept; }

session one
step one_begin			{ BEGIN; }
step one_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM pg_am WHERE false; }
step one_other			{ SELECT idem_claim('m-2', 'ledger.book'); }
step one_claim			{ SELECT idem_claim('m-1', 'ledger.book'); }
step one_many			{ SELECT outcome FROM idem_claim_many(ARRAY['m-1', 'm-3'], 'ledger.book'); }
step one_forget			{ SELECT idem_forget('m-1', 'ledger.book'); }
step one_commit			{ COMMIT; }
step one_rollback		{ ROLLBACK; }

session two
step two_claim			{ SELECT idem_claim('m-1', 'ledger.book'); }
step two_many			{ SELECT outcome FROM idem_claim_many(ARRAY['m-0', 'm-1'], 'ledger.book'); }
step two_seen			{ SELECT idem_seen('m-1', 'ledger.book'); }
step two_reads_before	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am WHERE false; }
step two_reads			{ SELECT count(*) FROM idem_inbox WHERE message_id = 'm-1'; }
step two_end			{ COMMIT; }

# None moves while a transaction runs that may not look there yet.
permutation one_begin one_other try_turn places one_claim one_commit turn places one_claim two_many
permutation turn one_begin one_other try_turn places one_claim one_many one_commit turn places two_claim

# Before and after the move commits, or is rolled back.
permutation turn maintain_begin maintain two_claim two_seen two_many maintain_commit places two_claim two_seen two_many
permutation turn maintain_begin maintain two_claim maintain_rollback places two_claim turn two_claim

# A snapshot from before the move sees it until it is done.
permutation turn two_reads_before turn places try_turn two_reads two_end turn two_claim

# What has expired is a duplicate until its deletion commits.
permutation turn turn turn age_record maintain_begin maintain two_claim two_seen maintain_commit places two_claim
permutation turn turn turn age_record maintain_begin maintain two_claim maintain_rollback places two_claim

# One that somebody holds is left for later, and nobody waits.
permutation turn turn turn age_record one_begin one_forget maintain places two_claim one_rollback due maintain places two_claim
permutation turn turn turn one_begin one_forget two_claim one_commit two_claim places

# A record that a serializable transaction must not see yet.
permutation turn one_serializable turn places one_claim one_rollback
permutation turn turn one_serializable one_other one_claim one_commit
