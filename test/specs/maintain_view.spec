# idem_generation says which generation plays which role, and who holds the
# next step up.

setup
{
	CREATE EXTENSION idem_inbox;
	-- a pid and a duration differ from run to run
	CREATE VIEW ring AS
		SELECT relation, role, next_step,
			   regexp_replace(regexp_replace(waits_for, '(open for|due in) .*', '\1 ...'),
							  'pid \d+',
							  COALESCE(regexp_replace(a.application_name, '.*/', 'pid of '), '')) AS waits_for
		FROM idem_generation g
			 LEFT JOIN pg_stat_activity a ON g.waits_for ~ ('pid ' || a.pid || '\M')
		ORDER BY relation;
}
setup
{
	SELECT idem_begin('m-begun', 'inventory.reserve');
	SELECT idem_maintain();
}

teardown
{
	DROP VIEW ring;
	DROP EXTENSION idem_inbox;
}

session elder
step elder_begin		{ BEGIN; }
step elder_xid			{ SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_savepoint	{ SAVEPOINT s; }
step elder_reads		{ SELECT count(*) FROM idem_generation_1; }
step elder_end			{ COMMIT; }

session younger
step younger_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step younger_end		{ COMMIT; }

# A snapshot without a transaction id.
session reader
step reader_begin		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am; }
step reader_end			{ COMMIT; }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step look				{ SELECT * FROM ring; }
step ages
{
	SELECT role, opened_at IS NOT NULL AS opened, sealed_at IS NOT NULL AS sealed,
		   age < '1 minute' AS young, bytes > 0 AS has_bytes, rows_estimate >= 0 AS has_rows
	FROM idem_generation ORDER BY relation;
}

# the roles, all the way round
permutation look ages turn look ages turn look ages turn look turn look turn turn turn look

# a transaction id from before the step, also in a savepoint
permutation turn elder_begin elder_xid try_turn look elder_end look turn look
permutation turn elder_begin elder_savepoint elder_xid try_turn look elder_end turn

# the eldest of two is named
permutation turn elder_begin elder_xid younger_begin try_turn look elder_end look younger_end look turn

# a younger one than the horizon holds nothing up
permutation turn elder_begin elder_xid try_turn younger_begin look elder_end look turn younger_end

# a snapshot holds up nothing but emptying after a move
permutation turn reader_begin younger_begin younger_end elder_begin elder_xid try_turn look elder_end turn reader_end
permutation turn turn reader_begin turn try_turn look reader_end look turn

# a lock on the generation that is to be emptied
permutation turn turn turn elder_begin elder_reads try_turn look elder_end turn look
