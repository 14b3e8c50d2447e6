# Many records are forgotten beside consumers that go on: a record that is packed
# between two batches is found where it is then, and a message that is claimed
# after the call has begun stays claimed.

setup
{
	CALL test.truncate_inbox();
}
setup
{
	SELECT outcome FROM idem_begin('z', 'mail', lease => '1 hour');
	SELECT count(idem_import(i, 'mail')) FROM generate_series(1, 10000) i;
}

session forgetter
step forget		{ CALL idem_forget_many('mail', '-infinity', two_phase => true); }

session holder
setup			{ BEGIN; }
step hold		{ SELECT message_id FROM idem_record WHERE message_id = '5000' FOR UPDATE; }
step release	{ COMMIT; }

session consumer
step complete	{ SELECT idem_complete('z', 'mail'); }
step claim_new	{ SELECT idem_claim('y', 'mail'); }
step claim_old	{ SELECT idem_claim(1, 'mail'); }
step pack		{ CALL test.pack(); }
step records	{ SELECT message_id, state FROM idem_inbox ORDER BY 1; }

# the first batch is under way: what it has deleted is not committed
permutation hold forget claim_old claim_new complete pack release claim_old records
