# A transaction that goes by one snapshot, such as pg_dump's, sees every record
# in progress in one generation or the other: after a move, the one that it was
# moved from is emptied only when nobody can see it there any more.

setup
{
	CREATE EXTENSION idem_inbox;
}
setup
{
	SELECT idem_begin('m-begun', 'inventory.reserve', lease => '1 day');
	SELECT idem_claim('m-done', 'inventory.reserve');
	SELECT idem_maintain();
}
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }

teardown
{
	DROP EXTENSION idem_inbox;
}

# The snapshot is there, but no lock on a generation yet.
session dump
step dump_begin			{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am; }
step dump				{ SELECT message_id, state FROM idem_inbox ORDER BY message_id; }
step dump_end			{ COMMIT; }

session elder
step elder_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am; }
step elder_end			{ COMMIT; }

# Somebody has the record when it is to be moved, but then leaves it as it was.
session holder
step hold				{ BEGIN; SELECT idem_extend('m-begun', 'inventory.reserve', '1 day') IS NOT NULL AS extended; }
step hold_end			{ ROLLBACK; }

# Every call by which a record leaves the sealed generation.
session worker
step complete			{ SELECT idem_complete('m-begun', 'inventory.reserve'); }
step abandon			{ SELECT idem_abandon('m-begun', 'inventory.reserve'); }
step forget				{ SELECT idem_forget('m-begun', 'inventory.reserve'); }
step resolve_complete	{ SELECT idem_resolve('m-begun', 'inventory.reserve', 'complete'); }
step resolve_abandon	{ SELECT idem_resolve('m-begun', 'inventory.reserve', 'abandon'); }
step resolve_forget		{ SELECT idem_resolve('m-begun', 'inventory.reserve', 'forget'); }
step extend				{ SELECT idem_extend('m-begun', 'inventory.reserve', '1 day') IS NOT NULL AS extended; }
step takeover			{ SELECT idem_extend('m-begun', 'inventory.reserve', '0') IS NOT NULL AS extended, idem_takeover('m-begun', 'inventory.reserve'); }
step forget_done		{ SELECT idem_forget('m-done', 'inventory.reserve'); }

# Records of the current generation come and go all the time.
step abandon_new		{ SELECT idem_begin('m-new', 'inventory.reserve'), idem_abandon('m-new', 'inventory.reserve'); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step records			{ SELECT message_id, state FROM idem_inbox ORDER BY message_id; }

permutation dump_begin turn try_turn dump dump_end turn records
# a snapshot that was taken after the move, and after a try to empty, is no
# reason to wait
permutation turn elder_begin try_turn dump_begin elder_end turn dump dump_end records

# The step finds it held, and waits; only then comes the snapshot, and after
# that the record leaves.
permutation hold try_turn hold_end dump_begin complete try_turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin abandon try_turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin forget try_turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin resolve_complete try_turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin resolve_abandon try_turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin resolve_forget try_turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin extend turn try_turn dump dump_end turn records
permutation hold try_turn hold_end dump_begin takeover turn try_turn dump dump_end turn records

# One that leaves when nothing is left to be moved, after the step has begun to
# wait for older snapshots: it waits for those that came meanwhile, too.
permutation turn elder_begin try_turn dump_begin forget_done elder_end try_turn try_turn dump dump_end turn records
# ... but not for what leaves the current one
permutation turn elder_begin try_turn dump_begin abandon_new elder_end turn dump_end records
