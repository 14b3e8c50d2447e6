# A one-transaction claim against phase one of a two-phase record, and two
# phases one, on the same key.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('mail.confirm');
}

session first
setup					{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'mail.confirm'); }
step first_begin		{ SELECT idem_begin('m-1', 'mail.confirm'); }
step first_begin_lease	{ SELECT idem_begin('m-1', 'mail.confirm', lease => '1 hour'); }
step first_complete		{ SELECT idem_complete('m-1', 'mail.confirm'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
setup					{ BEGIN; }
step second_claim		{ SELECT idem_claim('m-1', 'mail.confirm'); }
step second_begin		{ SELECT idem_begin('m-1', 'mail.confirm'); }
step second_commit		{ COMMIT; }

session observer
step records			{ SELECT message_id, state, attempt FROM idem_inbox; }

# claim against begin
permutation first_begin second_claim first_commit second_commit records
permutation first_begin second_claim first_rollback second_commit records
permutation first_begin_lease second_claim first_commit second_commit records
permutation first_claim second_begin first_commit second_commit records
permutation first_claim second_begin first_rollback second_commit records

# begin against begin
permutation first_begin second_begin first_commit second_commit records
permutation first_begin_lease second_begin first_commit second_commit records
permutation first_begin second_begin first_rollback second_commit records

# both phases in one transaction
permutation first_begin first_complete second_claim first_commit second_commit records
permutation first_begin first_complete second_begin first_rollback second_commit records
