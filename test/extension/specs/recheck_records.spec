# A call that has waited for a record or a stream decides by its new state.

setup
{
	CALL test.empty_inbox();
	SELECT FROM idem_register('c');
	CREATE TABLE moment (at timestamptz);
}

teardown
{
	DROP TABLE moment;
}

session first
step begin			{ BEGIN; }
step process		{ SELECT idem_claim('m', 'c'); }
step park			{ SELECT idem_dead('m', 'c', 'down'); }
step dismiss		{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }
step forget			{ SELECT idem_forget('m', 'c'); }
step leave_attempt	{ SELECT outcome FROM idem_begin('m', 'c', lease => '0'); }
step takeover		{ SELECT idem_takeover('m', 'c', '1 hour'); }
step claim_1		{ SELECT idem_claim_position('s', 1, 'c', after => -1); }
step claim_2		{ SELECT idem_claim_position('s', 2, 'c'); }
step lock_stream	{ SELECT stream FROM idem_stream FOR UPDATE; }
step commit			{ COMMIT; }
step rollback		{ ROLLBACK; }

session second
step forget_all		{ CALL idem_forget_many('c', '-infinity', 'infinity'); }
step abandon_first	{ SELECT idem_settle('m', 'c', 'attempt 1', 'abandon'); }
step copy			{ SELECT idem_claim('m', 'c'); }
step attempt		{ SELECT outcome FROM idem_begin('m', 'c', lease => '1 hour'); }
step lease			{ SELECT lease_until >= at + '1 hour' AS whole FROM moment, idem_status('m', 'c'); }
step rewind			{ SELECT idem_rewind('s', 1, 'c'); }
step position		{ SELECT idem_position('s', 'c'); }

session observer
step note			{ INSERT INTO moment VALUES (clock_timestamp()); }

# idem_forget_many() spares a message that is processed again during the call, even if
# received_to is later.  It still forgets a record that has merely changed.
permutation process begin forget forget_all process commit copy
permutation park begin forget forget_all process commit copy
permutation park begin dismiss forget_all commit copy

# A decision on the first attempt leaves the second in progress.
permutation leave_attempt begin takeover abandon_first commit copy

# A new attempt's lease starts after the wait.
permutation begin process attempt note rollback lease

# A rewind takes effect although the stream has moved since it was read.
permutation claim_1 begin lock_stream rewind claim_2 commit position
