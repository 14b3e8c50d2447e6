# A received message is processed once and never lost, whatever runs concurrently.

setup
{
	CALL test.empty_inbox();
	SELECT idem_receive('m', 'c', 'body');
}

session one
step begin			{ BEGIN; }
step take			{ SELECT message_id FROM idem_retry_take('c'); }
step retry			{ SELECT idem_claim_retry('m', 'c'); }
step claim_new		{ SELECT idem_claim('n', 'c'); }
step receive_new	{ SELECT idem_receive('n', 'c', 'body'); }
step line_up		{ SELECT idem_set_key('m', 'c', 'k'), idem_set_key('n', 'c', 'k'); }
step postpone_new	{ SELECT idem_postpone('n', 'c', '0'); }
step commit			{ COMMIT; }
step rollback		{ ROLLBACK; }

session two
step snapshot		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS started; }
step other_take		{ SELECT message_id FROM idem_retry_take('c'); }
step copy			{ SELECT idem_claim('m', 'c'); }
step copy_new		{ SELECT idem_claim('n', 'c'); }
step copy_now		{ SELECT idem_claim('m', 'c', NULL, '0'); }
step repeat			{ SELECT idem_receive('m', 'c', 'body'); }
step repeat_new		{ SELECT idem_receive('n', 'c', 'body'); }
step end			{ COMMIT; }
step show			{ SELECT message_id, idem_seen(message_id, 'c') FROM idem_letter ORDER BY 1; }

# a repeated delivery does not wait for a running try
permutation begin retry repeat commit repeat show
permutation begin retry repeat rollback show

# a copy does, and one of the two processes it
permutation begin retry copy commit show
permutation begin retry copy rollback show

# a take that has not committed is skipped, and does not outlast max_wait
permutation begin take other_take copy_now commit other_take copy_now show

# it waits for a claim or another receiver of a new message
permutation begin claim_new repeat_new commit show
permutation begin claim_new repeat_new rollback show
permutation begin receive_new repeat_new commit show
permutation begin receive_new repeat_new rollback show

# a snapshot that cannot see the letter is an error, not a second letter
permutation snapshot receive_new repeat_new end show

# nor does it process a copy and leave the letter open
permutation snapshot receive_new copy_new end show

# a letter that is locked when its turn comes is woken by a later take
permutation receive_new line_up retry begin postpone_new other_take commit other_take
