# Packing is invisible to snapshots: the view shows each record once, and
# SERIALIZABLE fails only where it would fail with rows.

setup				{ CALL test.truncate_inbox(); SELECT idem_claim('packed', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('row', 'c'), idem_begin('begun', 'c'); }

session reader
step repeatable		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS snapshot; }
step scan			{ SELECT message_id, state FROM idem_inbox ORDER BY 1; }
step look_up		{ SELECT message_id, state FROM idem_inbox WHERE message_id IN ('begun', 'new', 'packed', 'row') ORDER BY 1; }
step declare		{ BEGIN; DECLARE c CURSOR FOR SELECT message_id FROM idem_inbox; FETCH 1 FROM c; }
step fetch			{ FETCH ALL FROM c; }
step duplicates		{ SELECT * FROM idem_claim_many(ARRAY['packed', 'row'], 'c'); }
step claim			{ SELECT idem_claim('new', 'c'); }
step claim_begun	{ SELECT idem_claim('begun', 'c'); }
step seen			{ SELECT idem_seen('new', 'c'); }
step commit			{ COMMIT; }

session other
step o_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step o_claim		{ SELECT idem_claim('new', 'c'); }
step o_many			{ SELECT * FROM idem_claim_many(ARRAY['other', 'packed', 'row'], 'c'); }
step o_complete		{ SELECT idem_complete('begun', 'c'); }
step o_forget		{ SELECT idem_forget('packed', 'c'); }
step o_reclaim		{ SELECT idem_claim('packed', 'c'); }
step o_commit		{ COMMIT; }

session maintenance
step m_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step pack			{ SELECT idem_pack(); }
step expire			{ CALL test.maintain('1 year'); }
step m_commit		{ COMMIT; }

permutation repeatable o_claim o_complete o_forget pack scan look_up commit scan look_up
permutation o_forget o_reclaim repeatable scan look_up pack scan look_up commit scan
permutation o_forget repeatable o_reclaim pack scan look_up commit
permutation repeatable pack expire scan look_up commit scan
permutation declare pack expire fetch commit

# Records that the snapshot sees have moved.
permutation serializable pack duplicates claim commit
permutation serializable duplicates claim pack duplicates commit
permutation pack serializable o_serializable duplicates o_many claim commit o_commit
permutation serializable o_serializable duplicates o_many m_serializable pack m_commit duplicates claim commit o_commit

# Records that are newer than the snapshot have been packed.
permutation serializable o_claim pack claim commit
permutation serializable o_claim pack seen commit
permutation serializable o_complete pack claim_begun commit
permutation serializable o_forget o_reclaim pack duplicates commit
