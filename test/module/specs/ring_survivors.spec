# Looking for what outlives a generation may take its time, with millions of
# records of a consumer whose own retention is longer: nobody is to wait for
# that. The one record here is too old even for that consumer.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('ledger.book', retention => '100 days');
}
setup
{
	INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
	SELECT now() - interval '1000 days', now(), consumer_id, 'm-1' FROM idem_consumer;
	SELECT idem_maintain();
}
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

session ring
step stop_at_first		{ SELECT idem_test_stop_at_row('idem_generation_1', 1, 1); }
step stop_at_second		{ SELECT idem_test_stop_at_row('idem_generation_1', 1, 2); }
step turn				{ CALL test.turn(); }

session consumer
step claim				{ SELECT idem_claim('m-2', 'ledger.book'); }
step complete			{ SELECT idem_begin('m-3', 'ledger.book'), idem_complete('m-3', 'ledger.book'); }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
step rows				{ SELECT * FROM idem_test_rows; }
teardown				{ SELECT pg_advisory_unlock_all(); }

permutation hold stop_at_first turn claim complete release rows
permutation hold stop_at_second turn claim complete release rows
