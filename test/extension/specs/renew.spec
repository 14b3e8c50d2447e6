# Duplicates that renew their records wait for nobody, whether the record is a
# row or packed.  Both records are ten days old, of a retention of fourteen.

setup				{ CALL test.truncate_inbox(); SELECT idem_register('export', renew => true); }
setup				{ SELECT outcome FROM idem_claim_many(ARRAY['m-1', 'm-2'], 'export'); }
setup				{ SELECT idem_age('10 days') IS NOT NULL AS aged; }

session one
step one_begin		{ BEGIN; }
step one_claim		{ SELECT idem_claim('m-1', 'export'); }
step one_many		{ SELECT * FROM idem_claim_many(ARRAY['m-1', 'm-2'], 'export'); }
step one_commit		{ COMMIT; }
step one_rollback	{ ROLLBACK; }

session two
step two_begin		{ BEGIN; }
step two_claim		{ SELECT idem_claim('m-1', 'export'); }
step two_many		{ SELECT * FROM idem_claim_many(ARRAY['m-2', 'm-1'], 'export'); }
step two_forget		{ SELECT idem_forget('m-1', 'export'); }
step renew_off		{ SELECT idem_register('export', renew => false); }
step renew_on		{ SELECT idem_register('export', renew => true); }
step two_commit		{ COMMIT; }
step two_rollback	{ ROLLBACK; }

session maintenance
step m_begin		{ BEGIN; }
step pack			{ SELECT idem_pack(); }
step age			{ SELECT idem_age('10 days'); }
step maintain		{ SELECT idem_maintain() IS NOT NULL AS ran; }
step m_commit		{ COMMIT; }
step rows			{ SELECT message_id, received_at > now() - interval '1 day' AS renewed FROM idem_inbox ORDER BY 1; }

# Copies of one message
permutation one_begin one_claim two_claim rows one_commit two_claim rows
permutation one_begin one_many two_begin two_many one_commit two_commit rows
permutation pack one_begin one_claim two_claim rows one_commit two_claim rows
permutation pack one_begin one_claim two_claim one_rollback rows two_claim rows
permutation pack one_begin one_claim two_begin two_many one_many two_commit one_commit rows

# It is forgotten meanwhile, or the other way round.
permutation two_begin two_forget one_claim two_commit rows one_claim
permutation one_begin one_claim two_forget one_commit rows two_claim
permutation pack two_begin two_forget one_claim two_commit rows one_claim
permutation pack two_begin two_forget one_claim two_rollback rows one_claim rows
permutation pack one_begin one_claim two_forget one_commit rows two_claim
permutation pack one_begin one_claim two_forget one_rollback rows two_claim

# An open session follows a change of the option.
permutation renew_off one_claim rows renew_on one_claim rows

# Packing
permutation one_begin one_claim pack one_commit pack rows
permutation pack one_claim m_begin pack two_claim m_commit rows age maintain rows

# A renewal outlives the expiry of the record that it was made from.
permutation pack age one_begin one_claim maintain two_claim one_commit rows
permutation pack age one_begin one_claim maintain two_claim one_rollback rows
permutation pack age m_begin maintain one_claim m_commit rows two_claim
permutation age one_begin one_claim maintain two_claim one_commit rows
