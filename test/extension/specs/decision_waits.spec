# An operator's decision waits for a transaction that lets the next copy be claimed.
# The decision still holds, so that copy is a duplicate.

setup
{
	CALL test.empty_inbox();
	SELECT idem_fail('m', 'c', 'timeout', 'Dune'), idem_set_key('m', 'c', 'k');
}

session other
setup				{ BEGIN; }
step release		{ SELECT idem_claim_retry('m', 'c'), idem_release('m', 'c'); }
step replay			{ SELECT idem_settle('m', 'c', 'letter', 'replay'); }
step commit			{ COMMIT; }

session operator
step dismiss		{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }
step dismiss_line	{ SELECT idem_dismiss_line('c', 'k'); }
step correct		{ SELECT idem_correct('m', 'c', 'Emma'); }
step copy			{ SELECT idem_claim('m', 'c'); }
step retry			{ SELECT encode(body, 'escape') AS body, idem_claim_retry(message_id, 'c') FROM idem_retry_take('c'); }

permutation release dismiss commit copy
permutation release dismiss_line commit copy
permutation replay dismiss commit copy retry
permutation replay correct commit copy retry
