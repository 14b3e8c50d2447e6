# A take locks only the letters that it returns, and skips those of another take.

setup
{
	CALL test.empty_inbox();
	SELECT count(idem_receive(n, 'c', 'body')) FROM generate_series(1, 5) n;
}

session first
step take		{ BEGIN; SELECT message_id FROM idem_retry_take('c', 2, '1 hour'); }
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }

session second
step other_take	{ SELECT message_id FROM idem_retry_take('c', 2, '1 hour'); }

permutation take other_take commit other_take
permutation take other_take rollback other_take
