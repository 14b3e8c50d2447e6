# A duplicate is stopped when it has found a record that it will renew: what
# becomes of the record meanwhile, it notices.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('export', renew => true);
}
setup					{ SELECT idem_claim('m-1', 'export'); }
setup					{ SELECT idem_maintain(); }
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }
# stores the horizon, so that the step need not wait for what comes later
setup					{ SELECT idem_maintain(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

# Holds back the emptying, so that what begins then need not be waited for.
session elder
step elder_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am WHERE false; }
step elder_end			{ COMMIT; }

session stopped
step stop				{ SELECT idem_test_stop_at('renew', 1); BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'export'); }
step commit				{ COMMIT; }

session other
step other_claim		{ SELECT idem_claim('m-1', 'export'); }
step other_forget		{ SELECT idem_forget('m-1', 'export'); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows				{ SELECT * FROM idem_test_rows; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

# renewed by another copy, forgotten, forgotten and claimed again
permutation hold stop claim other_claim release commit rows
permutation hold stop claim other_forget release commit rows
permutation hold stop claim other_forget other_claim release commit rows

# The generation is emptied, and the next one opened.
permutation elder_begin try_turn hold stop claim elder_end turn release commit rows
permutation elder_begin try_turn hold stop claim elder_end turn other_claim release commit rows
permutation elder_begin try_turn hold stop claim elder_end turn turn release commit rows
