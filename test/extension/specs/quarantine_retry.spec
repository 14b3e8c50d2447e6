# A producer has corrected a failed message, and a second copy of the correction meets its
# retry.  Processed content must not stay listed, because the advice would repeat its work.

setup
{
	CALL test.empty_inbox();
	SELECT idem_fail('m', 'c', 'not a number', 'two', NULL, '\x01');
	SELECT idem_fail('m', 'c', 'mismatch', '2', NULL, '\x02');
}

session retrier
step retry		{ BEGIN; SELECT idem_claim_retry('m', 'c'); }
step pause		{ LOCK idem_quarantine IN EXCLUSIVE MODE; }
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }

session broker
step begin		{ BEGIN; }
# The portable edition's idem_claim() would wait for the record, before it compares anything.
step copy		{ SELECT outcome FROM idem_claim_many(ARRAY['m'], 'c', ARRAY['\x02'::bytea]); }
step store		{ SELECT idem_fail('m', 'c', 'mismatch', '2', NULL, '\x02'); }
step third		{ SELECT idem_claim('m', 'c', '\x03'), idem_fail('m', 'c', 'mismatch', '3', NULL, '\x03'); }
step end		{ COMMIT; }

session operator
step take		{ SELECT idem_replay('c'); SELECT encode(body, 'escape') AS body FROM idem_retry_take('c', lease => '0'); }
step correct	{ SELECT idem_correct('m', 'c', NULL, jsonb_build_object('unit', 'kg')); }
step forget		{ SELECT idem_forget('m', 'c'); }
step dismiss	{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }
step listed		{ SELECT body_text FROM idem_attention WHERE reason = 'mismatch' ORDER BY 1; }

# The copy waits for the mismatch that the retry has closed.
permutation retry copy commit listed
permutation retry copy rollback listed

# The retry commits after the copy has read the record, and before it reads the mismatch.
permutation retry pause copy commit listed

# The retry skips the mismatch that the copy holds, so the copy closes it.
permutation begin copy retry store commit end listed
permutation begin copy retry commit store end listed
permutation begin copy retry store rollback end listed

# Content stays listed unless it has certainly been processed.
permutation retry third commit listed
permutation take third take retry commit third listed
permutation correct forget copy store listed
permutation forget dismiss store listed
