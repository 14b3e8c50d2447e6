# A claim is stopped while the current generation is sealed: between its look
# and its insertion, and between its placeholder in the generation that is
# sealed and its record in the next one, where both views arbitrate.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
	SELECT idem_maintain();
}
setup					{ CALL test.turn(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

# Holds back the step that stores the horizon, so that a claim which begins
# then is younger than the horizon and need not be waited for.
session elder
step elder_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_end			{ COMMIT; }

session stopped
step stop_looked		{ SELECT idem_test_stop_at('looked', 1); BEGIN; }
step stop_view			{ SELECT idem_test_stop_at('view', 1); BEGIN; }
step stop_placeholder	{ SELECT idem_test_stop_at('placeholder', 1); BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claim_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step begin_message		{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step other_begin		{ BEGIN; }
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step other_forget		{ SELECT idem_forget('m-1', 'inventory.reserve'); }
step other_commit		{ COMMIT; }
step other_rollback		{ ROLLBACK; }

session third
step third_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows				{ SELECT * FROM idem_test_rows; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

# It has looked: the ring does not wait for it, and it looks again.
permutation hold stop_looked claim turn release commit rows
permutation hold stop_looked claim turn other_claim release commit rows
permutation hold stop_looked claim turn other_begin other_claim release other_rollback commit rows

# It has its view, with a transaction id from before the horizon.
permutation hold stop_view claim try_turn release try_turn commit turn rows

# ... and from after it: sealed, but not emptied before it has ended.
permutation elder_begin try_turn hold stop_view claim elder_end turn try_turn release try_turn commit turn rows
permutation elder_begin try_turn hold stop_view claim elder_end turn other_claim release commit rows
permutation elder_begin try_turn hold stop_view claim elder_end turn other_begin other_claim release other_commit commit rows
permutation elder_begin try_turn hold stop_view claim elder_end turn other_begin other_claim release other_rollback commit rows
permutation elder_begin try_turn hold stop_view claim elder_end turn other_claim other_forget release commit rows
permutation elder_begin try_turn hold stop_view claim elder_end turn release other_claim rollback rows
permutation elder_begin try_turn hold stop_view claim_no_wait elder_end turn other_begin other_claim release other_commit commit rows

# Its placeholder stands in the sealed generation: no claim under the newer
# view waits for it, and the next generation arbitrates.
permutation elder_begin try_turn hold stop_placeholder claim elder_end turn try_turn release other_no_wait commit other_claim rows turn
permutation elder_begin try_turn hold stop_placeholder claim elder_end turn other_claim release commit rows
permutation elder_begin try_turn hold stop_placeholder claim elder_end turn other_begin other_claim release third_claim other_commit commit rows
permutation elder_begin try_turn hold stop_placeholder claim elder_end turn other_begin other_claim release other_rollback commit rows
permutation elder_begin try_turn hold stop_placeholder claim elder_end turn other_claim other_forget release commit rows
permutation elder_begin try_turn hold stop_placeholder claim elder_end turn release rollback other_claim rows
permutation elder_begin try_turn hold stop_placeholder begin_message elder_end turn other_claim release commit rows
permutation elder_begin try_turn hold stop_placeholder begin_message elder_end turn release other_no_wait commit other_claim rows

# Under the same view, its placeholder is what the others wait for.
permutation hold stop_placeholder claim other_no_wait other_claim release commit rows
permutation hold stop_placeholder claim other_claim release rollback rows

# A placeholder whose record was forgotten stays, and next arbitrates.
permutation other_claim other_forget rows other_begin other_claim third_claim other_commit rows
permutation other_claim other_forget other_begin other_claim third_claim other_rollback rows
permutation other_claim other_forget hold stop_view claim other_claim release commit rows
permutation other_claim other_forget elder_begin try_turn hold stop_view claim elder_end turn other_claim release commit rows
