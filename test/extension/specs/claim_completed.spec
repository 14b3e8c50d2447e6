# A record that its own transaction has changed since it was inserted is as much
# in the way of other claims as one that it has not, until the transaction ends.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('inventory.reserve');
}

session first
step begin				{ BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claim_many			{ SELECT * FROM idem_claim_many(ARRAY['m-1', 'm-2'], 'inventory.reserve'); }
step store				{ SELECT idem_finish('1'::jsonb); }
step begin_message		{ SELECT idem_begin('m-1', 'inventory.reserve', lease => '0'); }
step extend				{ SELECT idem_extend('m-1', 'inventory.reserve', '0') IS NOT NULL AS extended; }
step takeover			{ SELECT idem_takeover('m-1', 'inventory.reserve', '0'); }
step complete			{ SELECT idem_complete('m-1', 'inventory.reserve', '2'); }
step forget				{ SELECT idem_forget('m-1', 'inventory.reserve'); }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session second
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step other_many			{ SELECT * FROM idem_claim_many(ARRAY['m-0', 'm-1'], 'inventory.reserve'); }
step records			{ SELECT message_id, state, attempt, result FROM idem_inbox ORDER BY message_id; }

# in place of the row, in the same page
permutation begin claim store other_claim commit records
permutation begin claim store other_no_wait rollback other_claim records
permutation begin claim_many store other_many commit records
permutation begin begin_message extend other_claim commit records
permutation begin begin_message extend takeover other_many commit records
permutation begin begin_message takeover other_claim rollback records
# with entries of its own in the indexes
permutation begin begin_message complete other_claim commit records
permutation begin begin_message extend complete other_no_wait commit records
# but a record that is gone is in nobody's way
permutation begin claim store forget other_claim commit records
permutation begin begin_message extend complete forget other_claim rollback records
