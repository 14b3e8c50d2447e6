# The second copy of a message waits for the first one's open transaction:
# duplicate if it commits, claimed if it rolls back.  A waiter holds no other
# lock, and whoever claims after a rollback is the only one.

setup
{
	CALL test.empty_inbox();
	CREATE TABLE effect (consumer_session text);
	CREATE TABLE answer (consumer_session text, outcome idem_outcome);
}
setup
{
	SELECT idem_register('inventory.reserve');
}

teardown
{
	DROP TABLE answer, effect;
}

session first
step first_begin		{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_works		{ INSERT INTO effect VALUES ('first'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
step second_begin		{ BEGIN; }
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step second_works		{ INSERT INTO effect VALUES ('second'); }
step second_commit		{ COMMIT; }
step second_processes
{
	WITH claim AS MATERIALIZED
		 (INSERT INTO answer
		  SELECT 'second', idem_claim('m-1', 'inventory.reserve')
		  RETURNING outcome)
	INSERT INTO effect SELECT 'second' FROM claim WHERE outcome = 'claimed';
}
# If the third claims first, the second waits again.  This step waits for its end.
step second_done		{ }

session third
step third_processes
{
	WITH claim AS MATERIALIZED
		 (INSERT INTO answer
		  SELECT 'third', idem_claim('m-1', 'inventory.reserve')
		  RETURNING outcome)
	INSERT INTO effect SELECT 'third' FROM claim WHERE outcome = 'claimed';
}

session observer
# What a waiting second copy holds: nothing that anybody could wait for but
# its own transaction id, and no lock on the records beyond reading it.
step waiter_locks
{
	SELECT l.locktype, l.relation::regclass, l.mode, l.granted
	FROM pg_locks l
		 JOIN pg_stat_activity a USING (pid)
	WHERE a.application_name LIKE 'isolation/%/second'
	  AND (l.locktype IN ('transactionid', 'tuple', 'advisory')
		   OR l.locktype = 'relation'
			  AND l.relation::regclass::text ~ '^(idem_record$|effect)')
	  AND l.mode NOT IN ('AccessShareLock')
	  AND NOT (l.locktype = 'transactionid' AND l.granted)
	ORDER BY l.locktype, l.relation::regclass::text, l.mode;
}
step waiter_waits_for
{
	SELECT f.application_name LIKE 'isolation/%/first' AS for_the_first
	FROM pg_stat_activity a,
		 unnest(pg_blocking_pids(a.pid)) AS blocking(pid)
		 JOIN pg_stat_activity f ON f.pid = blocking.pid
	WHERE a.application_name LIKE 'isolation/%/second';
}
step outcomes
{
	SELECT outcome, count(*) FROM answer GROUP BY outcome ORDER BY outcome;
	SELECT count(*) AS effects FROM effect;
}

permutation first_begin first_claim first_works second_begin second_claim waiter_locks waiter_waits_for first_commit second_commit outcomes
permutation first_begin first_claim first_works second_begin second_claim first_rollback second_works second_commit outcomes

# The first's answer is final once it has committed, also before the second
# one's transaction began to look.
permutation second_begin first_begin first_claim first_works first_commit second_claim second_commit outcomes

# three copies at once
permutation first_begin first_claim first_works second_processes third_processes(second_processes) first_commit outcomes
permutation first_begin first_claim first_works second_processes third_processes(second_processes) first_rollback second_done outcomes
