# A dead letter is processed once, whichever way it returns: by a retry, or from
# the broker after it was forgotten.

setup
{
	CALL test.empty_inbox();
	SELECT idem_fail('m', 'c', 'down', 'body');
	SELECT idem_age('10 s');
}

session retrier
step take			{ BEGIN; SELECT message_id FROM idem_retry_take('c'); }
step retry			{ BEGIN; SELECT idem_claim_retry('m', 'c'); }
step commit			{ COMMIT; }
step rollback		{ ROLLBACK; }
step other_replay	{ SELECT idem_settle('m', 'c', 'letter', 'replay'); }

session broker
step other_take		{ SELECT message_id FROM idem_retry_take('c'); }
step other_retry	{ SELECT idem_claim_retry('m', 'c'); }
step retry_now		{ SELECT idem_claim_retry('m', 'c', '0'); }
step copy			{ BEGIN; SELECT idem_claim('m', 'c'); }
step copy_now		{ SELECT idem_claim('m', 'c', NULL, '0'); }
step copy_commit	{ COMMIT; }
step copy_rollback	{ ROLLBACK; }
step fail			{ SELECT idem_fail('m', 'c', 'down again', 'body'); }

session operator
step forget			{ SELECT idem_forget('m', 'c'); }
step replay			{ SELECT idem_settle('m', 'c', 'letter', 'replay'); }
step begin			{ BEGIN; }
step replay_all		{ SELECT idem_replay('c'); }
step end			{ COMMIT; }
step correct		{ SELECT idem_correct('m', 'c', 'other'); }
step by_cause		{ SELECT idem_settle_cause('c', 'letter', 'down', action) FROM unnest(ARRAY['replay', 'dismiss']) action; }
step dismiss		{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }
step show			{ SELECT l.state, l.error, idem_seen('m', 'c') FROM idem_dead_letters l ORDER BY 1 DESC; }

# a letter that is being taken is skipped
permutation take other_take rollback other_take

# two retries
permutation retry retry_now other_retry commit show
permutation retry other_retry rollback show

# a retry against a forgotten and redelivered copy
permutation forget retry copy commit copy_commit show
permutation forget retry copy rollback copy_commit show
permutation forget copy retry copy_commit commit show
permutation forget copy retry copy_rollback commit show
permutation forget copy copy_rollback show

# a processed message never becomes a dead letter
permutation retry fail commit show
permutation retry fail rollback show

# an operator's statement does nothing once the letter is gone
permutation retry replay commit copy copy_commit show
permutation retry dismiss commit show
permutation retry correct commit show

# settling a cause does not wait for a running retry
permutation retry by_cause rollback show by_cause show

# max_wait also limits the wait for a replay
permutation forget begin replay_all retry_now copy_now end copy_now show

# a replay that has waited for a correction does not admit the broker's uncorrected copy
permutation begin correct other_replay end copy_now other_take show
