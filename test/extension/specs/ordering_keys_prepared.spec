# A prepared transaction gives a key's messages their places.
# A server with max_prepared_transactions = 0 answers as in ordering_keys_prepared_1.out.

setup
{
	CALL test.empty_inbox();
	CREATE TABLE orders AS SELECT 0 AS version;
	DO $$ BEGIN PERFORM idem_register('c'); END $$;
	CREATE PROCEDURE send(body bytea) LANGUAGE sql AS $$ SELECT idem_enqueue('c', 'q', body, NULL, 'k') $$;
	CREATE FUNCTION lease() RETURNS text LANGUAGE sql AS $$
		SELECT coalesce(string_agg(encode(body, 'escape'), ' '), 'none') FROM idem_unsent_lease('c', lease => '1 hour') $$;
}

teardown
{
	DROP ROUTINE send, lease;
	DROP TABLE orders;
}

session a
step a_begin		{ BEGIN; }
step a_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step a_send			{ CALL send('a'); }
step a_prepare		{ PREPARE TRANSACTION 'ordering_keys'; }
step a_finish		{ COMMIT PREPARED 'ordering_keys'; }
step a_lease		{ SELECT lease(); }
step a_sweep		{ SELECT count(*) FROM idem_unsent_take('c'); }
step a_sent			{ SELECT idem_sent(array_agg(id)) FROM idem_outbox WHERE taken; }

session b
step b_begin		{ BEGIN; }
step b_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_send			{ CALL send('b'); }
step b_lease		{ SELECT lease(); }
step b_commit		{ COMMIT; }

# PREPARE gives the place, and SERIALIZABLE senders do not conflict.
permutation a_serializable a_send b_serializable b_send a_prepare b_commit a_finish a_lease

# A lower place that commits late waits for the leased message, even while that lease is uncommitted.
permutation a_begin a_send a_prepare b_send b_begin b_lease a_finish a_lease a_sweep b_commit a_lease a_sweep a_sent a_lease
