# Every consumer has its own record of a message: two consumers of one message
# do not wait for each other, nor do two messages of one consumer.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_register('inventory.reserve');
	SELECT idem_register('mail.confirm');
}

session first
setup					{ BEGIN; }
step first_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step first_commit		{ COMMIT; }

session second
setup					{ BEGIN; }
step second_claim		{ SELECT idem_claim('m-1', 'mail.confirm'); }
step second_message		{ SELECT idem_claim('m-2', 'inventory.reserve'); }
step second_commit		{ COMMIT; }

session observer
step records			{ SELECT message_id, consumer, state FROM idem_inbox ORDER BY 1, 2; }

permutation first_claim second_claim second_message second_commit first_commit records
