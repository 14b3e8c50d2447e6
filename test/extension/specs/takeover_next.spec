# Reconcilers side by side get different records, and none waits for another.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-' || i, 'mail.confirm') FROM generate_series(1, 4) i;
}

session first
setup					{ BEGIN; }
step first_next			{ SELECT message_id, attempt FROM idem_takeover_next('mail.confirm', 2, '1 hour'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
setup					{ BEGIN; }
step repeatable_read	{ SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; }
step serializable		{ SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; }
step snapshot			{ SELECT count(*) FROM idem_inbox; }
step second_next		{ SELECT message_id, attempt FROM idem_takeover_next('mail.confirm', 2, '1 hour'); }
step second_complete	{ SELECT idem_complete('m-1', 'mail.confirm'); }
step second_commit		{ COMMIT; }

session observer
step records			{ SELECT message_id, state, attempt FROM idem_inbox ORDER BY message_id; }

# two each, whoever is first
permutation first_next second_next first_commit second_commit records
# given back: for the next call
permutation first_next first_rollback second_next second_commit records
permutation first_next second_next first_rollback second_commit records
# one that is being completed is nobody's to take over
permutation second_complete first_next second_commit first_commit records
# a snapshot from before does not see the attempt; it must not count twice
permutation repeatable_read snapshot first_next first_commit second_next second_commit records
permutation serializable snapshot first_next first_commit second_next second_commit records
