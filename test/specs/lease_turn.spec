# Attempts are extended, taken over and abandoned while the ring turns, at
# every step; for completions see ring_record.

setup
{
	CREATE EXTENSION idem_inbox;

	CREATE TABLE taken (attempt int);
	CREATE VIEW generation_row AS
		SELECT generation, message_id, attempt, completed_at IS NOT NULL AS completed,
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
	DROP TABLE taken;
	DROP EXTENSION idem_inbox;
}

session worker
step begin				{ BEGIN; }
step extend				{ SELECT idem_extend('m-1', 'mail.confirm', '1 hour', attempt => 1) IS NOT NULL; }
step takeover			{ SELECT idem_takeover('m-1', 'mail.confirm'); }
step takeover_noted		{ INSERT INTO taken SELECT idem_takeover('m-1', 'mail.confirm'); }
step abandon			{ SELECT idem_abandon('m-1', 'mail.confirm', attempt => 1); }
step abandon_next		{ SELECT idem_abandon('m-1', 'mail.confirm'); }
step begin_again		{ SELECT idem_begin('m-1', 'mail.confirm', lease => '1 hour'); }
step complete_1			{ SELECT idem_complete('m-1', 'mail.confirm', attempt => 1); }
step complete_2			{ SELECT idem_complete('m-1', 'mail.confirm', attempt => 2); }
step done				{ SELECT 'done' AS worker; }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step o_takeover			{ SELECT idem_takeover('m-1', 'mail.confirm', '1 hour'); }
step o_takeover_noted	{ INSERT INTO taken SELECT idem_takeover('m-1', 'mail.confirm'); }
step o_done				{ SELECT 'done' AS other; }
step redelivery			{ SELECT idem_begin('m-1', 'mail.confirm'); }
step no_wait			{ SELECT idem_claim('m-1', 'mail.confirm', max_wait => '0'); }

# Holds back the step after which a horizon is stored, so that a transaction
# which begins then is younger and need not be waited for.
session elder
step elder_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_end			{ COMMIT; }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
# has nothing to do, but stores the horizon of the step before
step nothing_yet		{ CALL test.maintain(); }
step age				{ UPDATE idem_ring SET current_age = '1 year', previous_age = '1 year'; }
step block				{ BEGIN; }
step maintain			{ SELECT idem_maintain(); }
# as maintenance does, which gives way if somebody's snapshot is in its way
step empty				{ TRUNCATE idem_generation_1; }
step block_commit		{ COMMIT; }
step block_rollback		{ ROLLBACK; }
step taken				{ SELECT attempt FROM taken ORDER BY attempt; }
step rows				{ SELECT * FROM generation_row; }

# Between two steps, each: before, while next is open, sealed, moved.
permutation extend turn redelivery turn redelivery turn redelivery turn redelivery rows
permutation takeover turn takeover turn takeover turn takeover turn complete_1 rows
permutation turn takeover turn takeover turn takeover complete_2 turn rows
permutation abandon redelivery turn abandon_next redelivery turn abandon_next redelivery turn abandon_next redelivery rows
permutation turn abandon redelivery rows turn abandon_next redelivery rows
permutation turn abandon turn redelivery turn redelivery rows
permutation turn abandon turn turn redelivery rows

# Open while the next generation is opened: that waits for an older transaction
permutation begin extend turn try_turn redelivery commit turn redelivery rows
permutation begin takeover turn try_turn o_takeover commit turn turn takeover rows
permutation begin abandon turn try_turn no_wait commit redelivery turn rows
permutation begin abandon begin_again turn try_turn no_wait commit redelivery turn turn redelivery rows

# ... while the current one is sealed
permutation turn elder_begin try_turn begin extend elder_end turn redelivery commit redelivery rows
permutation turn elder_begin try_turn begin takeover elder_end turn o_takeover commit turn complete_1 rows
permutation turn elder_begin try_turn begin takeover elder_end turn o_takeover rollback turn complete_2 rows
permutation turn elder_begin try_turn begin abandon elder_end turn no_wait commit redelivery rows
permutation turn elder_begin try_turn begin abandon begin_again elder_end turn try_turn no_wait commit redelivery rows
permutation turn elder_begin try_turn begin abandon begin_again elder_end turn try_turn rollback redelivery rows

# ... while records are to be moved: it stays, and the sealed generation, too
permutation turn turn nothing_yet begin extend try_turn redelivery commit turn turn redelivery rows
permutation turn turn nothing_yet begin takeover try_turn o_takeover commit turn turn complete_1 rows
permutation turn turn nothing_yet begin takeover try_turn rollback turn turn takeover rows
permutation turn turn nothing_yet begin abandon try_turn no_wait commit turn redelivery rows
permutation turn turn nothing_yet begin abandon begin_again try_turn no_wait commit turn redelivery rows
permutation turn turn nothing_yet begin abandon begin_again try_turn rollback turn redelivery rows

# They wait for an open move, and are made where the record is then.
permutation turn turn nothing_yet age block maintain extend block_commit turn redelivery rows
permutation turn turn nothing_yet age block maintain extend block_rollback turn redelivery rows
permutation turn turn nothing_yet age block maintain takeover block_commit turn complete_1 rows
permutation turn turn nothing_yet age block maintain takeover block_rollback turn complete_1 rows
permutation turn turn nothing_yet age block maintain abandon block_commit turn redelivery rows
permutation turn turn nothing_yet age block maintain abandon block_rollback turn redelivery rows
# two of them at once: one number, for whoever is faster
permutation turn turn nothing_yet age block maintain takeover_noted o_takeover_noted(takeover_noted) block_commit done o_done taken rows
permutation turn turn nothing_yet age block maintain takeover_noted o_takeover_noted(takeover_noted) block_rollback done o_done taken rows

# They do not wait while a generation is opened or sealed in a transaction
# block, only while one is emptied.
permutation age block maintain takeover extend block_commit rows
permutation turn elder_begin try_turn elder_end age block maintain takeover abandon block_commit rows
permutation turn turn turn block empty takeover block_commit complete_2 rows
permutation turn turn turn block empty abandon block_rollback redelivery turn redelivery rows
