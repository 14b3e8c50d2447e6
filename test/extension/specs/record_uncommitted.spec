# A claim waits for an uncommitted claim, never for an uncommitted completion
# or removal: it answers from the committed version of the record.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm');
	SELECT idem_claim('m-2', 'mail.confirm');
}

session first
setup					{ BEGIN; }
step complete			{ SELECT idem_complete('m-1', 'mail.confirm', '"sent"'); }
step forget_attempt		{ SELECT idem_forget('m-1', 'mail.confirm'); }
step forget_claim		{ SELECT idem_forget('m-2', 'mail.confirm'); }
step claim_forgotten	{ SELECT idem_claim('m-2', 'mail.confirm'); }
step claim_3				{ SELECT idem_claim('m-3', 'mail.confirm'); }
step forget_3			{ SELECT idem_forget('m-3', 'mail.confirm'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
step claim_1			{ SELECT idem_claim('m-1', 'mail.confirm'); }
step claim_2			{ SELECT idem_claim('m-2', 'mail.confirm'); }
step begin_1			{ SELECT idem_begin('m-1', 'mail.confirm'); }
step claim_3_too			{ SELECT idem_claim('m-3', 'mail.confirm'); }
step look_1
{
	SELECT idem_seen('m-1', 'mail.confirm') AS seen, s.state, s.result
	FROM idem_status('m-1', 'mail.confirm') s;
}
step look_2
{
	SELECT idem_seen('m-2', 'mail.confirm') AS seen,
		   (SELECT count(*) FROM idem_status('m-2', 'mail.confirm')) AS records;
}

# a completion
permutation complete claim_1 look_1 first_commit claim_1 look_1
permutation complete begin_1 first_rollback claim_1 look_1

# a removal
permutation forget_attempt claim_1 look_1 first_commit claim_1
permutation forget_claim claim_2 look_2 first_commit look_2 claim_2
permutation forget_claim claim_2 first_rollback claim_2 look_2

# a removal and a new claim in one transaction: either way there is a record
permutation forget_claim claim_forgotten claim_2 first_commit
permutation forget_claim claim_forgotten claim_2 first_rollback

# A withdrawn claim holds the key until its transaction ends, as a row that is
# inserted and deleted does; otherwise a subscriber would see two inserts.
permutation claim_3 forget_3 claim_3_too first_commit claim_3_too
permutation claim_3 forget_3 claim_3_too claim_3 first_rollback
