# An attempt's number is its fencing token: no later attempt gets it again, also
# after the record was abandoned or forgotten.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-1', 'payment');
}

# Began as attempt 1, and is only slow.
session slow
step complete_1			{ SELECT idem_complete('m-1', 'payment', '"slow"', attempt => 1); }
step extend_1			{ SELECT idem_extend('m-1', 'payment', '1 hour', attempt => 1); }
step abandon_1			{ SELECT idem_abandon('m-1', 'payment', attempt => 1); }

session reconciler
step takeover			{ SELECT idem_takeover('m-1', 'payment', '1 hour'); }
step r_begin			{ BEGIN; }
step abandon			{ SELECT idem_abandon('m-1', 'payment', attempt => 2); }
step abandon_first		{ SELECT idem_abandon('m-1', 'payment'); }
step forget				{ SELECT idem_forget('m-1', 'payment'); }
step r_commit			{ COMMIT; }
step r_rollback			{ ROLLBACK; }

session one
setup					{ BEGIN; }
step begin				{ SELECT * FROM idem_begin('m-1', 'payment'); }
step claim				{ SELECT idem_claim('m-1', 'payment'); }
step savepoint			{ SAVEPOINT s; }
step rollback_to		{ ROLLBACK TO s; }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }
step complete_3			{ SELECT idem_complete('m-1', 'payment', '"third"', attempt => 3); }

session two
step two_begin			{ SELECT * FROM idem_begin('m-1', 'payment'); }
step two_no_wait		{ SELECT * FROM idem_begin('m-1', 'payment', max_wait => '0'); }
step two_waits			{ SELECT * FROM idem_begin('m-1', 'payment', max_wait => '1 hour'); }
step two_claim			{ SELECT idem_claim('m-1', 'payment'); }
step two_many			{ SELECT * FROM idem_claim_many(ARRAY['m-0', 'm-1', 'm-2'], 'payment'); }
step two_forget			{ SELECT idem_forget('m-1', 'payment'); }

session three
step three_begin		{ SELECT * FROM idem_begin('m-1', 'payment'); }

session observer
step record				{ SELECT state, attempt, result FROM idem_inbox WHERE message_id = 'm-1'; }

# The first process does not pass for the third.
permutation takeover abandon begin commit complete_1 extend_1 abandon_1 complete_3 record
permutation takeover forget begin commit complete_1 extend_1 abandon_1 complete_3 record
permutation abandon_first begin commit complete_1 record
permutation takeover abandon complete_1 extend_1 abandon_1 commit record

# Of two that begin at once one has the next number; the other waits for it as
# for any claim.
permutation takeover abandon begin two_begin commit record
permutation takeover abandon begin two_begin rollback record
permutation takeover abandon begin two_begin three_begin commit record
permutation takeover abandon begin two_begin three_begin rollback record
permutation takeover abandon begin two_no_wait rollback two_no_wait record
permutation takeover abandon begin two_waits(*) commit record
permutation takeover abandon savepoint begin two_begin rollback_to commit record

# A claim in one transaction takes the next number, too.
permutation takeover abandon claim two_claim commit record two_forget two_begin
permutation takeover abandon claim two_claim rollback record two_forget two_begin
permutation takeover abandon claim two_begin commit record
permutation takeover abandon begin two_many commit record
permutation takeover abandon begin two_many rollback record

# An abandonment that is not committed, or never is, changes nothing.
permutation takeover r_begin abandon two_begin begin r_commit begin commit record
permutation takeover r_begin abandon two_begin r_rollback two_begin commit record
permutation r_begin forget two_begin r_rollback takeover two_begin commit record
