# Two sessions complete or remove one record: the second one waits and answers
# from what the first one left.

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
step first_complete		{ SELECT idem_complete('m-1', 'mail.confirm', '"first"'); }
step first_forget		{ SELECT idem_forget('m-1', 'mail.confirm'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
step second_begin		{ BEGIN; }
step repeatable_read	{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step snapshot			{ SELECT state FROM idem_inbox; }
step second_complete	{ SELECT idem_complete('m-1', 'mail.confirm', '"second"'); }
step second_attempt		{ SELECT idem_complete('m-1', 'mail.confirm', '"second"', attempt => 1); }
step second_forget		{ SELECT idem_forget('m-1', 'mail.confirm'); }
step second_commit		{ COMMIT; }

session observer
step record				{ SELECT state, result FROM idem_inbox; }

# complete against complete
permutation second_begin first_complete second_complete first_commit second_commit record
permutation second_begin first_complete second_complete first_rollback second_commit record
permutation second_begin first_complete second_attempt first_commit second_commit record

# complete against forget
permutation second_begin first_forget second_complete first_commit second_commit record
permutation second_begin first_forget second_complete first_rollback second_commit record
permutation second_begin first_complete second_forget first_commit second_commit record
permutation second_begin first_complete second_forget first_rollback second_commit record

# forget against forget
permutation second_begin first_forget second_forget first_commit second_commit record
permutation second_begin first_forget second_forget first_rollback second_commit record

# a completion that was committed after the snapshot
permutation repeatable_read snapshot first_complete first_commit second_complete second_commit record
