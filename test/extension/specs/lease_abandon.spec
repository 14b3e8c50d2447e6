# Abandon against what claims the message again.  A claim does not wait for an
# abandonment: until that commits, the attempt is there.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm', lease => '1 hour');
}

session worker
setup					{ BEGIN; }
step abandon			{ SELECT idem_abandon('m-1', 'mail.confirm', attempt => 1); }
step abandon_any		{ SELECT idem_abandon('m-1', 'mail.confirm'); }
step begin_again		{ SELECT idem_begin('m-1', 'mail.confirm'); }
step claim_again		{ SELECT idem_claim('m-1', 'mail.confirm'); }
step complete			{ SELECT idem_complete('m-1', 'mail.confirm', attempt => 1); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session redelivery
setup					{ BEGIN; }
step begin				{ SELECT idem_begin('m-1', 'mail.confirm'); }
step begin_no_wait		{ SELECT idem_begin('m-1', 'mail.confirm', max_wait => '0'); }
step claim				{ SELECT idem_claim('m-1', 'mail.confirm'); }
step r_complete			{ SELECT idem_complete('m-1', 'mail.confirm', '"again"'); }
step r_abandon			{ SELECT idem_abandon('m-1', 'mail.confirm', attempt => 1); }
step r_commit			{ COMMIT; }
step r_rollback			{ ROLLBACK; }

session observer
step record				{ SELECT state, attempt, result FROM idem_inbox; }
step forget				{ SELECT idem_forget('m-1', 'mail.confirm'); }
step o_begin			{ SELECT idem_begin('m-1', 'mail.confirm'); }
step o_abandon			{ SELECT idem_abandon('m-1', 'mail.confirm'); }

# abandon, then begin
permutation abandon begin commit begin r_commit record
permutation abandon begin rollback begin r_commit record
permutation abandon claim commit claim r_commit record

# begun again in the same transaction, and claimed
permutation abandon begin_again begin commit begin r_commit record
permutation abandon begin_again begin rollback begin r_commit record
permutation abandon claim_again claim commit claim r_commit record
permutation abandon claim_again begin_no_wait rollback claim r_commit record

# begin, then abandon: what is not committed is not there yet
permutation forget begin abandon_any r_commit abandon_any commit record
permutation forget begin abandon_any r_rollback commit record
permutation forget begin o_abandon r_commit commit record

# abandoned, begun again by two at once
permutation abandon commit begin o_begin r_commit record
permutation abandon commit begin o_begin r_rollback record

# abandon twice, against complete, against forget
permutation abandon r_abandon commit r_commit record
permutation abandon r_abandon rollback r_commit record
permutation abandon r_complete commit r_rollback record
permutation abandon r_complete rollback r_commit record
permutation complete r_abandon commit r_commit record
permutation complete r_abandon rollback r_commit record
permutation abandon forget commit r_commit record
permutation abandon forget rollback r_commit record
