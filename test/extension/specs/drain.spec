# Maintenance drains a table of an older version beside claims, completion and
# takeover.  Finished records are packed, and the others move to idem_record.

setup
{
	CALL test.truncate_inbox();
	CREATE TABLE taken (attempt int);
	SELECT idem_claim('done', 'c'), idem_begin('begun', 'c'),
		   idem_begin('abandoned', 'c'), idem_abandon('abandoned', 'c');
}
setup
{
	WITH old AS (DELETE FROM idem_record RETURNING *)
	INSERT INTO idem_generation_2 SELECT * FROM old;
}

teardown			{ DROP TABLE taken; }

session worker
step begin			{ BEGIN; }
step complete		{ SELECT idem_complete('begun', 'c', attempt => 1); }
step extend			{ SELECT idem_extend('begun', 'c', '1 hour', attempt => 1) IS NOT NULL AS extended; }
step abandon		{ SELECT idem_abandon('begun', 'c', attempt => 1); }
step takeover		{ INSERT INTO taken SELECT idem_takeover('begun', 'c', '1 hour'); }
step forget			{ SELECT idem_forget('done', 'c'); }
step retry			{ SELECT * FROM idem_begin('abandoned', 'c', lease => '1 hour'); }
step commit			{ COMMIT; }
step rollback		{ ROLLBACK; }
step done			{ }

session other
step claims			{ SELECT * FROM idem_claim_many(ARRAY['begun', 'done', 'new'], 'c'); }
step o_takeover		{ INSERT INTO taken SELECT idem_takeover('begun', 'c', '1 hour'); }
step o_retry		{ SELECT * FROM idem_begin('abandoned', 'c'); }
step o_repeatable	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step records		{ SELECT message_id, state, attempt FROM idem_inbox ORDER BY 1; }
step o_commit		{ COMMIT; }

session maintenance
step m_begin		{ BEGIN; }
step drain			{ SELECT idem_pack(); }
step maintain		{ CALL test.maintain(); }
step expire			{ CALL test.maintain('1 year'); }
step m_commit		{ COMMIT; }
step m_rollback		{ ROLLBACK; }
step left			{ SELECT message_id FROM idem_generation_2 ORDER BY 1; }
step taken			{ SELECT attempt FROM taken ORDER BY 1; }

# Claims do not wait, and snapshots see each record once.
permutation claims m_begin drain claims records m_commit left claims records
permutation m_begin drain claims m_rollback left claims
permutation o_repeatable maintain left records o_commit maintain claims

# A change waits, and is made where the record is then.
permutation m_begin drain complete claims m_commit records
permutation m_begin drain complete m_rollback records
permutation m_begin drain extend m_commit claims
permutation m_begin drain abandon m_commit records
permutation m_begin drain forget m_commit claims
permutation m_begin drain retry m_commit o_retry records
permutation m_begin drain takeover o_takeover(takeover) m_commit done records taken
permutation m_begin drain takeover o_takeover(takeover) m_rollback done records taken

# Draining skips a record that is being changed.
permutation begin complete drain left claims commit drain left claims
permutation begin takeover drain o_takeover commit drain left taken complete
permutation begin takeover drain o_takeover rollback drain left taken records
permutation begin forget drain claims commit claims records
permutation begin retry drain o_retry commit drain left records

# An unfinished record never expires.
permutation maintain expire records begin complete maintain claims commit records
