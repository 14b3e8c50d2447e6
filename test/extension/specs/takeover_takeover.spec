# Take-overs at once of one attempt whose lease ran out: exactly one caller
# gets the next number, however short the winner's lease is.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm');
}

session first
setup					{ BEGIN; }
step first_takeover		{ SELECT idem_takeover('m-1', 'mail.confirm'); }
step first_with_lease	{ SELECT idem_takeover('m-1', 'mail.confirm', '1 hour'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
setup					{ BEGIN; }
step repeatable_read	{ SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; }
step serializable		{ SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; }
step snapshot			{ SELECT attempt FROM idem_inbox; }
step second_takeover	{ SELECT idem_takeover('m-1', 'mail.confirm'); }
step second_with_lease	{ SELECT idem_takeover('m-1', 'mail.confirm', '1 hour'); }
step second_complete	{ SELECT idem_complete('m-1', 'mail.confirm', attempt => 2); }
step second_commit		{ COMMIT; }
step second_rollback	{ ROLLBACK; }

session third
step third_takeover		{ SELECT idem_takeover('m-1', 'mail.confirm'); }
step third_done			{ SELECT 'done' AS third; }

session observer
step record				{ SELECT state, attempt FROM idem_inbox; }
step begin				{ SELECT idem_begin('m-1', 'mail.confirm'); }

# one number for one of two
permutation first_with_lease second_with_lease first_commit second_commit record
permutation first_with_lease second_with_lease first_rollback second_commit record
permutation first_takeover second_takeover first_commit second_commit record
permutation first_takeover second_takeover first_rollback second_commit record
permutation first_with_lease second_takeover first_commit second_commit record
permutation first_takeover second_with_lease first_commit second_commit record

# for one of three
permutation first_takeover second_takeover third_takeover first_commit third_done second_commit record
permutation first_takeover second_takeover third_takeover first_rollback second_commit record
permutation first_with_lease second_with_lease third_takeover first_rollback second_rollback record

# who comes later, after a take-over without a lease, takes over from that
permutation first_takeover first_commit second_takeover second_commit record
# but not within one with
permutation first_with_lease first_commit second_takeover second_commit record

# a snapshot from before does not give the same number twice
permutation repeatable_read snapshot first_with_lease first_commit second_takeover snapshot second_commit record
permutation repeatable_read snapshot first_takeover second_takeover first_commit second_commit record
permutation repeatable_read snapshot first_takeover first_commit second_takeover second_complete second_rollback record
permutation serializable snapshot first_takeover first_commit second_takeover second_rollback record

# a redelivery waits for none of them
permutation first_with_lease begin first_commit begin second_commit
