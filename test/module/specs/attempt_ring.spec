# The row that an abandoned attempt has left decides who goes on, under whatever
# views: two that begin are stopped with it in hand while the ring turns, and it
# lies in the current generation, in the sealed one, or where records are kept
# longer.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('payment', retention => '100 days');
}
setup					{ SELECT idem_begin('m-1', 'payment'); }
setup					{ SELECT idem_abandon('m-1', 'payment'); }
setup					{ SELECT idem_maintain(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

# Holds back the step that stores the horizon, see ring_seal.
session elder
step elder_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_end			{ COMMIT; }

session stopped
step stop_looked		{ SELECT idem_test_stop_at('looked', 1); BEGIN; }
step stop_view			{ SELECT idem_test_stop_at('view', 1); BEGIN; }
step begin				{ SELECT * FROM idem_begin('m-1', 'payment'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step other_begin		{ SELECT * FROM idem_begin('m-1', 'payment'); }
step other_claim		{ SELECT idem_claim('m-1', 'payment'); }
step other_no_wait		{ SELECT * FROM idem_begin('m-1', 'payment', max_wait => '0'); }
step other_abandon		{ SELECT idem_abandon('m-1', 'payment'); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step rows				{ SELECT * FROM idem_test_rows; }
step block				{ BEGIN; }
step maintain			{ SELECT idem_maintain(); }
step block_commit		{ COMMIT; }
step block_rollback		{ ROLLBACK; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

# The next generation is opened meanwhile.
permutation hold stop_looked begin turn other_no_wait other_begin release commit rows
permutation hold stop_looked begin turn other_begin release rollback rows
permutation hold stop_view begin turn other_no_wait other_begin release commit rows
permutation hold stop_view begin turn other_begin release rollback rows

# The current one is sealed meanwhile.
permutation turn elder_begin try_turn hold stop_view begin elder_end turn other_no_wait other_begin release commit rows
permutation turn elder_begin try_turn hold stop_view begin elder_end turn other_begin release rollback rows

# From step to step: open, sealed, looked for in idem_kept, moved there.
permutation turn other_begin other_abandon rows turn other_begin other_abandon rows turn turn other_begin rows
permutation turn turn other_begin other_abandon rows other_claim rows
permutation turn turn turn turn rows other_begin other_abandon rows
permutation turn turn turn turn hold stop_view begin other_no_wait other_begin release commit rows
permutation turn turn turn turn hold stop_view begin other_begin release rollback rows

# It is moved meanwhile.
permutation turn turn turn block maintain other_no_wait other_begin block_commit rows
permutation turn turn turn block maintain other_begin block_rollback rows
permutation turn turn turn hold stop_view begin block maintain block_commit release commit rows
