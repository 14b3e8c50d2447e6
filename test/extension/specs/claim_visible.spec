# Who waits for a claim, and for whom, shows where PostgreSQL shows waits.

setup
{
	CALL test.empty_inbox();
	SELECT idem_register('inventory.reserve');
}

session holder
setup					{ BEGIN; }
step hold				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step commit				{ COMMIT; }

session waiter
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step begin				{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step batch				{ SELECT * FROM idem_claim_many(ARRAY['m-0', 'm-1'], 'inventory.reserve'); }
step import				{ SELECT idem_import('m-1', 'inventory.reserve'); }

session observer
step waits
{
	SELECT wait_event_type, wait_event,
		   pg_blocking_pids(pid) = ARRAY(SELECT pid FROM pg_stat_activity
										 WHERE application_name = 'isolation/claim_visible/holder') AS holder_blocks
	FROM pg_stat_activity
	WHERE application_name = 'isolation/claim_visible/waiter';
}

permutation hold claim waits commit
permutation hold begin waits commit
permutation hold batch waits commit
permutation hold import waits commit
