# A letter has other content than its record, as version 2.0 left it when a copy replaced it.  A second
# copy of that content meets its retry, and must not stay listed once the content is processed.

setup
{
	CALL test.empty_inbox();
	SELECT idem_fail('m', 'c', 'not a number', 'two', NULL, '\x01');
	SELECT idem_fail('m', 'c', 'mismatch', '2', NULL, '\x02');
	UPDATE idem_letter SET body = '2', fingerprint = '\x02';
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
step forget		{ SELECT idem_forget('m', 'c'); }
step dismiss	{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }
step listed		{ SELECT body_text FROM idem_attention WHERE reason = 'mismatch' ORDER BY 1; }

# The copy waits for the mismatch that the retry has closed.
permutation retry copy commit listed
permutation retry copy rollback listed

# The retry commits after the copy has read the record, and before it reads the mismatch.
permutation retry pause copy commit listed

# The retry skips the mismatch that the copy holds, so the two do not deadlock.
permutation begin copy retry store rollback end listed

# Content stays listed unless it has certainly been processed.
permutation retry third commit listed
permutation forget dismiss store listed
