# idem_maintain() from several sessions, in transaction blocks and with others in
# its way: it never waits, and claims do not wait for it.  One packed record and
# one row have expired.

setup				{ CALL test.truncate_inbox(); SELECT idem_claim('packed', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('row', 'c'), idem_begin('begun', 'c'); }
setup				{ SELECT idem_age('1 year') IS NOT NULL AS aged; }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step maintain		{ SELECT idem_maintain(); }
step thrice			{ SELECT count(idem_maintain()) FROM generate_series(1, 3); }
step claim			{ SELECT idem_claim('packed', 'c'); }
step undo			{ ROLLBACK TO s; }
step commit			{ COMMIT; }

session other
step other_maintain	{ SELECT idem_maintain(); }
step other_pack		{ SELECT idem_pack(); }
step other_claims	{ SELECT * FROM idem_claim_many(ARRAY['begun', 'new', 'packed', 'row'], 'c'); }
step records		{ SELECT message_id, state FROM idem_inbox ORDER BY 1; }

session guest
step guest_xid		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step guest_reads	{ BEGIN; SELECT count(*) FROM idem_inbox; }
step guest_indexes	{ BEGIN; LOCK idem_record IN SHARE MODE; }
step guest_history	{ BEGIN; LOCK idem_history_block IN SHARE MODE; }
step guest_vacuums	{ BEGIN; LOCK idem_record, idem_history_block IN SHARE UPDATE EXCLUSIVE MODE; }
step guest_state	{ BEGIN; LOCK idem_ring IN SHARE UPDATE EXCLUSIVE MODE; }
step guest_row		{ BEGIN; SELECT only_row FROM idem_ring FOR UPDATE; }
step guest_register	{ BEGIN; SELECT idem_register('c', retention => '10 years'); }
step guest_end		{ COMMIT; }

# Of two at once, one takes the step.  idem_pack() waits its turn.
permutation begin maintain other_maintain other_claims commit records
permutation begin maintain other_maintain undo other_maintain commit records
permutation begin maintain other_claims other_pack commit records
permutation begin thrice commit records

# A claim in the transaction of the step
permutation begin maintain claim other_claims commit records
permutation begin maintain claim undo claim commit records

# These do not hold it up.
permutation guest_xid maintain guest_end records
permutation guest_reads maintain guest_end records
permutation guest_vacuums maintain guest_end records

# These do.
permutation guest_indexes maintain guest_end maintain records
permutation guest_history maintain other_claims guest_end maintain records
permutation guest_state maintain other_claims guest_end maintain records
permutation guest_row maintain other_claims guest_end maintain records

# A retention counts once it is committed.
permutation guest_register maintain guest_end records
permutation guest_register guest_end thrice records
