# A take-over against the call that ends the attempt: complete or abandon.
# Whichever commits first, the other one answers from what it left.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm');
}

session worker
setup					{ BEGIN; }
step complete			{ SELECT idem_complete('m-1', 'mail.confirm', '"sent"', attempt => 1); }
step complete_unfenced	{ SELECT idem_complete('m-1', 'mail.confirm', '"sent"'); }
step abandon			{ SELECT idem_abandon('m-1', 'mail.confirm', attempt => 1); }
step abandon_unfenced	{ SELECT idem_abandon('m-1', 'mail.confirm'); }
step begin_again		{ SELECT idem_begin('m-1', 'mail.confirm'); }
step begin_with_lease	{ SELECT idem_begin('m-1', 'mail.confirm', lease => '1 hour'); }
step resolve			{ SELECT idem_settle('m-1', 'mail.confirm', 'attempt 1', 'complete'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session reconciler
setup					{ BEGIN; }
step takeover			{ SELECT idem_takeover('m-1', 'mail.confirm', '1 hour'); }
step takeover_no_lease	{ SELECT idem_takeover('m-1', 'mail.confirm'); }
step r_complete			{ SELECT idem_complete('m-1', 'mail.confirm', '"found sent"', attempt => 2); }
step r_abandon			{ SELECT idem_abandon('m-1', 'mail.confirm', attempt => 2); }
step r_commit			{ COMMIT; }
step r_rollback			{ ROLLBACK; }

session observer
step record				{ SELECT state, attempt, result FROM idem_inbox; }

# complete first: nothing to take over
permutation complete takeover commit r_commit record
permutation complete takeover rollback r_commit record
permutation complete_unfenced takeover_no_lease commit r_commit record
permutation resolve takeover commit r_commit record

# take-over first: the older attempt is fenced off, and changes nothing
permutation takeover complete r_commit rollback record
permutation takeover complete r_rollback commit record
permutation takeover_no_lease complete r_commit rollback record
permutation takeover complete_unfenced r_commit commit record
permutation takeover r_complete complete r_commit rollback record
permutation takeover r_complete complete r_rollback commit record
permutation takeover r_complete complete_unfenced r_commit commit record
permutation takeover r_abandon complete r_commit rollback record
permutation takeover r_abandon complete r_rollback commit record

# abandon first: nothing to take over
permutation abandon takeover commit r_commit record
permutation abandon takeover rollback r_commit record

# take-over first
permutation takeover abandon r_commit rollback record
permutation takeover abandon r_rollback commit record
permutation takeover abandon_unfenced r_commit commit record
permutation takeover r_complete abandon r_commit rollback record
permutation takeover r_complete abandon_unfenced r_commit commit record
permutation takeover r_abandon abandon r_commit commit record

# abandoned and begun anew while the take-over waits: that is another attempt,
# to be taken over if its lease does not run either
permutation abandon begin_with_lease takeover commit r_commit record
permutation abandon begin_again takeover commit r_commit record
permutation abandon begin_again takeover rollback r_commit record
