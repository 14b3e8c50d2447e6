# A prepared maintenance step keeps out other steps, but no claim.
# A server with max_prepared_transactions = 0 answers as in maintain_prepared_1.out.

setup				{ CALL test.truncate_inbox(); SELECT idem_claim('packed', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('row', 'c'), idem_begin('begun', 'c'); }
setup				{ SELECT idem_age('1 year') IS NOT NULL AS aged; }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step maintain		{ SELECT idem_maintain(); }
step prepare		{ PREPARE TRANSACTION 'idem_maintain'; }
step commit_2pc		{ COMMIT PREPARED 'idem_maintain'; }

session other
step other_maintain	{ SELECT idem_maintain(); }
step other_claims	{ SELECT * FROM idem_claim_many(ARRAY['begun', 'new', 'packed', 'row'], 'c'); }
step records		{ SELECT message_id, state FROM idem_inbox ORDER BY 1; }

permutation begin maintain prepare other_maintain other_claims commit_2pc records
