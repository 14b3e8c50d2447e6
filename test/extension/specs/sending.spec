# Outgoing messages, between a consumer, a second copy and sweepers.

setup
{
	CALL test.empty_inbox();
	DO $$
	BEGIN
		PERFORM idem_claim('a', 'stock');
		PERFORM idem_send('a' || i, '', NULL, 'a', 'stock') FROM generate_series(1, 3) i;
		PERFORM idem_claim('b', 'stock');
		PERFORM idem_send('b1', '', NULL, 'b', 'stock');
	END
	$$;
}

session one
step one_begin			{ BEGIN; }
step one_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step one_claim			{ SELECT idem_claim('c', 'stock'); }
step one_address		{ SELECT idem_claim('a@b', 'stock'); }
step one_position		{ SELECT idem_claim_position('s', 1, 'stock', after => -1); }
step one_sent_all		{ SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox)); }
step one_send			{ SELECT count(idem_send('c1', '')); }
step one_named			{ SELECT idem_send('c1', '', jsonb_build_object('$idem_send', jsonb_build_object('id_name', 'n'))); }
step one_sweep			{ SELECT destination FROM idem_unsent_take('stock', 2, '0'); }
step one_sent			{ SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox WHERE destination IN ('a1', 'a2'))); }
step one_commit			{ COMMIT; }
step one_rollback		{ ROLLBACK; }

session two
step two_begin			{ BEGIN; }
step two_repeatable		{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1; }
step two_serializable	{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step two_claim			{ SELECT idem_claim('c', 'stock'); }
step two_claim_other	{ SELECT idem_claim('d', 'stock'); }
step two_send			{ SELECT count(idem_send('d1', '')); }
step two_named			{ SELECT idem_send('d1', '', jsonb_build_object('$idem_send', jsonb_build_object('id_name', 'n'))); }
step two_unsent			{ SELECT destination FROM idem_unsent_ready('c', 'stock'); }
step two_address		{ SELECT destination FROM idem_unsent_ready('a@b', 'stock'); }
step two_position		{ SELECT destination FROM idem_unsent_ready('s@1', 'stock'); }
step two_sweep			{ SELECT destination FROM idem_unsent_take('stock', 100, '0', '0'); }
step two_sent			{ SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox WHERE message_id = 'a')); }
step two_unregister		{ CALL idem_unregister('mail'); }
step two_give_up		{ CALL idem_unregister('mail', unfinished => true); }
step two_attempt		{ SELECT outcome FROM idem_begin('payment', 'mail', lease => '0'); }
step two_register		{ SELECT idem_register('mail'); }
step two_commit			{ COMMIT; }

session three
step three_send			{ BEGIN; SELECT idem_claim('e', 'mail'); SELECT count(idem_send('e1', '')); }
step three_fail			{ BEGIN; SELECT idem_fail('f', 'mail', 'down', 'x'); }
step add_rule			{ CREATE RULE other AS ON UPDATE TO idem_outbox DO ALSO NOTHING; }
step drop_rule			{ DROP RULE other ON idem_outbox; }
step three_commit		{ COMMIT; }

# Nobody publishes before the commit, and the copy that waited does after it.
permutation one_begin one_claim one_send two_unsent two_sweep two_begin two_claim one_commit two_unsent two_commit

# A duplicate's messages are found even if the snapshot is older than they are.
permutation two_repeatable one_begin one_claim one_send one_commit two_claim two_unsent two_commit
permutation two_repeatable one_begin one_address one_send one_commit two_address two_commit

# A position's messages come from the snapshot, unless the consumer has none left.
permutation two_repeatable one_begin one_position one_send one_commit two_position two_commit two_position
permutation one_begin one_position one_send one_commit two_repeatable one_sent_all two_position two_commit

# The second sweeper leaves a3 alone while the first has a1 and a2.
permutation one_begin one_sweep two_sweep one_sent two_sweep one_commit two_sweep
permutation one_begin one_sweep one_rollback two_sweep

# The consumer and a sweeper both publish; each message is deleted once.
permutation one_begin one_sweep two_sent one_sent one_commit two_sweep
permutation add_rule one_begin one_sweep two_sent one_commit two_sweep drop_rule

# Senders do not conflict.
permutation one_serializable two_serializable one_claim two_claim_other one_send two_send one_send two_send one_commit two_commit
permutation one_serializable two_serializable one_claim two_claim_other one_named two_named one_send two_send one_commit two_commit

# A consumer stays if a claim that was open sent something.
permutation two_register three_send two_unregister(three_commit) three_commit

# It then keeps its unfinished attempts too.
permutation two_attempt three_send two_give_up(three_commit) three_commit two_attempt

# It also stays if an open transaction has stored a message.
permutation two_register three_fail two_unregister(three_commit) three_commit
