# Records are completed and forgotten while the ring turns.  A record in
# progress outlives its generation: it is moved, unless somebody is changing
# it, and nothing is emptied before it was.

setup
{
	CREATE EXTENSION idem_inbox;

	CREATE VIEW generation_row AS
		SELECT generation, message_id, completed_at IS NOT NULL AS completed,
			   lease_until > now() AS leased
		FROM (SELECT 1 AS generation, * FROM idem_generation_1
			  UNION ALL
			  SELECT 2, * FROM idem_generation_2
			  UNION ALL
			  SELECT 3, * FROM idem_generation_3) r
		WHERE completed_at IS DISTINCT FROM '-infinity'
		ORDER BY message_id, generation;
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm');
	SELECT idem_maintain();
}

teardown
{
	DROP VIEW generation_row;
	DROP EXTENSION idem_inbox;
}

session worker
step begin				{ BEGIN; }
step complete			{ SELECT idem_complete('m-1', 'mail.confirm', '"sent"'); }
step forget				{ SELECT idem_forget('m-1', 'mail.confirm'); }
step begin_2			{ SELECT idem_begin('m-2', 'mail.confirm', lease => '1 hour'); }
step complete_2			{ SELECT idem_complete('m-2', 'mail.confirm'); }
step claim_again		{ SELECT idem_claim('m-1', 'mail.confirm'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

# Holds back the step after which a horizon is stored, so that a transaction
# which begins then is younger and need not be waited for.
session elder
step elder_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_end			{ COMMIT; }

session redelivery
step claim				{ SELECT idem_claim('m-1', 'mail.confirm'); }
step claim_2			{ SELECT idem_claim('m-2', 'mail.confirm'); }
step status
{
	SELECT idem_seen('m-1', 'mail.confirm') AS seen, s.state, s.attempt, s.result
	FROM idem_status('m-1', 'mail.confirm') s;
}

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
# has nothing to do, but stores the horizon of the step before
step nothing_yet		{ CALL test.maintain(); }
step age				{ UPDATE idem_ring SET current_age = '1 year', previous_age = '1 year'; }
step move_begin			{ BEGIN; }
step move				{ SELECT idem_maintain(); }
step move_commit		{ COMMIT; }
step move_rollback		{ ROLLBACK; }
step rows				{ SELECT * FROM generation_row; }

# In progress through two turns, then completed, then expired.
permutation turn turn turn turn status turn turn turn turn claim rows complete status turn turn turn claim

# A completion that is open while the next generation is opened.
permutation begin complete turn try_turn claim commit turn claim status turn claim rows
permutation begin complete turn rollback turn turn turn claim status rows
permutation begin forget turn try_turn claim commit turn claim rows
permutation begin forget turn rollback turn turn claim rows

# ... while the current one is sealed
permutation turn elder_begin try_turn begin complete elder_end turn try_turn claim commit claim rows
permutation turn elder_begin try_turn begin complete elder_end turn rollback claim turn turn claim rows
permutation turn elder_begin try_turn begin forget elder_end turn try_turn claim commit claim rows
permutation turn elder_begin try_turn begin forget elder_end turn rollback turn turn claim rows

# ... while records are to be moved: it stays, and the sealed generation, too
permutation turn turn nothing_yet begin complete try_turn claim commit turn claim rows
permutation turn turn nothing_yet begin complete try_turn rollback turn turn claim complete status rows
permutation turn turn nothing_yet begin forget try_turn claim commit turn claim rows
permutation turn turn nothing_yet begin forget try_turn rollback turn turn claim rows
permutation turn turn nothing_yet begin forget claim_again try_turn claim commit claim rows

# ... and the search goes no further: the others can wait as long as that one
permutation begin_2 turn turn nothing_yet begin complete try_turn rows commit turn claim claim_2 rows

# A completion waits for an open move, and is made where the record is then.
# A claim does not wait for it.
permutation turn turn age move_begin move complete claim status move_commit status turn claim
permutation turn turn age move_begin move complete move_rollback status turn claim
permutation turn turn age move_begin move forget claim move_commit turn claim rows
permutation turn turn age move_begin move forget claim move_rollback claim rows

# A lease goes on, whatever moves.
permutation begin_2 turn turn turn claim_2 turn claim_2 complete_2 claim_2 rows
