# The first one's session dies with its claim uncommitted: the second copy,
# which waits for it, is claimed.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('inventory.reserve');
}

session first
step first_begin		{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
# The tester learns of a lost connection only by a step that is running.
step first_works		{ SELECT pg_advisory_lock(1); }

session second
step second_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }

session observer
step hold				{ SELECT pg_advisory_lock(1); }
step terminate
{
	SELECT pg_terminate_backend(pid)
	FROM pg_stat_activity
	WHERE application_name LIKE 'isolation/%/first';
}
step records			{ SELECT message_id, consumer, state FROM idem_inbox; }
step let_go				{ SELECT pg_advisory_unlock(1); }

# The first session cannot be used again: no other permutation may follow.
permutation hold first_begin first_claim first_works second_claim terminate(first_works) records let_go
