# A key's messages get their places at the commit, and only one of them is leased at a time.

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
step a_repeatable	{ BEGIN ISOLATION LEVEL REPEATABLE READ; }
step a_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step a_send			{ CALL send('a'); }
step a_write		{ UPDATE orders SET version = version + 1; }
step a_lease		{ SELECT lease(); }
step a_sent			{ SELECT idem_sent(array_agg(id)) FROM idem_outbox WHERE taken; }
step a_commit		{ COMMIT; }

session b
step b_begin		{ BEGIN; }
step b_send			{ CALL send('b'); }
step b_write		{ UPDATE orders SET version = version + 1; }
step b_lease		{ SELECT lease(); }
step b_commit		{ COMMIT; }

# The order is that of the writes, not of the sends.
permutation a_begin a_send b_begin b_send b_write a_write b_commit a_commit a_lease a_sent a_lease

# The same if the snapshot does not show the other message.
permutation a_repeatable a_send b_send a_commit a_lease a_sent a_lease
permutation a_serializable a_send b_send a_commit a_lease a_sent a_lease

# Holding a message and deleting the one before it lose no wake-up, in either order.
permutation a_send a_lease b_send b_begin b_lease a_sent b_commit b_lease
permutation a_send a_lease b_send a_begin a_sent b_lease a_commit b_lease
