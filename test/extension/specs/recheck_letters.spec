# A call that has waited for a change to a stored message does not undo that change.

setup
{
	CALL test.empty_inbox();
	SELECT FROM idem_register('c');
}

session first
step begin			{ BEGIN; }
step store			{ SELECT idem_receive('m', 'c', 'body'); }
step park			{ SELECT idem_fail('m', 'c', 'down', 'body', retry => false); }
step fail_no_body	{ SELECT idem_fail('m', 'c', 'down', NULL); }
step park_position	{ SELECT idem_dead_position('s', 1, 'c', 'down', after => -1); }
step process		{ SELECT idem_claim('m', 'c', 'a'); }
step mismatch		{ SELECT idem_claim('m', 'c', 'b'); }
step attempt		{ SELECT outcome FROM idem_begin('m', 'c'); }
step abandon		{ SELECT idem_abandon('m', 'c'); }
step first_key		{ SELECT idem_set_key('m', 'c', 'first'); }
step replay			{ SELECT idem_replay('c'); }
step correct		{ SELECT idem_correct('m', 'c', 'corrected'); }
step dismiss		{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }
step first_skip		{ SELECT idem_settle('s@1', 'c', 'letter', 'dismiss'); }
step first_restore	{ SELECT idem_settle('m', 'c', 'letter', 'restore'); }
step first_forget	{ SELECT idem_forget('m', 'c'); }
step erase			{ CALL idem_erase('c', ARRAY['m']); }
step commit			{ COMMIT; }
# These stop a call after it has found the record.
step lock_letters	{ LOCK idem_letter; }
step lock_others	{ LOCK idem_quarantine; }
step add_older		{ INSERT INTO idem_quarantine SELECT consumer_id, 'm', '', '', 1, now(), now(), jsonb_build_object() FROM idem_consumer; }
step lock_record	{ SELECT FROM idem_record FOR UPDATE; }
step delete_older	{ DELETE FROM idem_quarantine; }

session second
step retry			{ SELECT idem_claim_retry('m', 'c'); }
step copy			{ SELECT idem_claim('m', 'c', 'a'); }
step begin_copy		{ SELECT outcome FROM idem_begin('m', 'c'); }
step receive		{ SELECT idem_receive('m', 'c', 'other'); }
step fail			{ SELECT idem_fail('m', 'c', 'down', 'body'); }
step dead			{ SELECT idem_dead('m', 'c', 'down', '"payload"'); }
step postpone		{ SELECT idem_postpone('m', 'c', '0'); }
step second_key		{ SELECT idem_set_key('m', 'c', 'second'); }
step second_skip	{ SELECT idem_settle('s@1', 'c', 'letter', 'dismiss'); }
step restore		{ SELECT idem_settle('m', 'c', 'letter', 'restore'); }
step forget			{ SELECT idem_forget('m', 'c'); }
step maintain		{ SELECT FROM idem_maintain(); }
step take			{ SELECT encode(body, 'escape') AS body FROM idem_retry_take('c'); }
step listed			{ SELECT reason, body_text FROM idem_attention ORDER BY 1; }
step key			{ SELECT key FROM idem_keyed_letters; }

# Neither a dismissed message nor an uncorrected copy runs.
permutation park begin dismiss retry commit
permutation store begin correct begin_copy commit take

# A parked letter stays parked, and a replayed one stays due.
permutation store begin park postpone commit take
permutation park begin replay fail commit take

# The first key stands, and so does the first dismissal of a position.
permutation store begin first_key second_key commit key
permutation park_position begin first_skip second_skip commit

# No content is lost: of two bodies, the second is listed as a mismatch.
permutation fail_no_body begin store receive commit listed
permutation process mismatch begin mismatch dead commit listed

# A delivery is stored anew if the letter that it has found is erased.
permutation store begin lock_letters receive erase commit take
permutation store begin lock_others receive erase commit take
permutation park begin lock_others fail erase commit listed

# A failed message is stored if the attempt that it has found is abandoned.
permutation attempt add_older begin delete_older fail abandon commit listed

# Maintenance does not wait for the record of an older version's letter.
permutation process add_older begin lock_record maintain commit

# A dismissal is not undone once the message has been processed, begun or dismissed again.
permutation park dismiss begin first_forget process restore commit listed
permutation park dismiss first_forget begin process restore commit copy
permutation park dismiss first_forget begin attempt restore commit listed
permutation park dismiss begin first_restore dismiss restore commit retry

# Forgetting the record of a restored letter leaves that letter open to a retry.
permutation park dismiss begin first_restore forget commit retry
