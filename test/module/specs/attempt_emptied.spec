# A claim is stopped when it has found the row that an abandoned attempt has left
# in the sealed generation; that is emptied meanwhile, and filled anew.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('payment');
}
setup					{ SELECT idem_begin('m-1', 'payment'); }
setup					{ SELECT idem_abandon('m-1', 'payment'); }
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
step stop				{ SELECT idem_test_stop_at('abandoned', 1); BEGIN; }
step begin				{ SELECT * FROM idem_begin('m-1', 'payment'); }
step commit				{ COMMIT; }

session other
step other_begin		{ SELECT * FROM idem_begin('m-1', 'payment'); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows				{ SELECT * FROM idem_test_rows; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

permutation elder_begin try_turn hold stop begin elder_end turn release commit rows
permutation elder_begin try_turn hold stop begin elder_end turn other_begin release commit rows
permutation elder_begin try_turn hold stop begin elder_end turn turn release commit rows
