# idem_age() and idem_reset() beside a running consumer

setup
{
	CALL test.empty_inbox();
	SELECT idem_fail('m', 'c', 'down', 'body'), idem_claim('sender', 'c'),
		   idem_send_text('q', 'event') IS NOT NULL AS stored;
}

session consumer
setup				{ BEGIN; SET LOCAL deadlock_timeout = '100s'; }
step lock_records	{ DO 'BEGIN PERFORM FROM idem_record FOR UPDATE; END'; }
step sweep			{ SELECT count(*) FROM idem_unsent_take('c', 1, '0'); }
step retry			{ SELECT idem_claim_retry('m', 'c'); }
step commit			{ COMMIT; }

session gate
step close			{ BEGIN; DO 'BEGIN PERFORM FROM idem_letter FOR UPDATE; END'; }
step open			{ COMMIT; }
step free_letters	{ SELECT count(*) FROM (SELECT FROM idem_letter FOR UPDATE SKIP LOCKED) free; }

session test
setup				{ SET deadlock_timeout = '10ms'; }
step age			{ SELECT idem_age('1 day'); }
step reset			{ SELECT idem_reset(); }
step show			{ SELECT extract(day FROM now() - received_at) AS days FROM idem_inbox WHERE message_id = 'sender'; }

# Like a retry, they lock a record before its letter.
permutation lock_records age free_letters retry commit show
permutation lock_records reset free_letters retry commit show

# They lose a deadlock and start again.  The gate makes them the last to wait.
permutation sweep close age retry open commit show
permutation sweep close reset retry open commit show
