# A packed message is a duplicate until the prepared transaction that forgets it commits.
# A server with max_prepared_transactions = 0 answers as in pack_forget_prepared_1.out.

setup				{ CALL test.truncate_inbox(); SELECT idem_claim('m', 'c'); }
setup				{ SELECT idem_pack(), idem_begin('a', 'c'), idem_complete('a', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('x', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('y', 'c'); }
setup				{ CALL test.pack(); }

session one
step begin			{ BEGIN; SAVEPOINT s; }
step forget			{ SELECT idem_forget('m', 'c'); }
step prepare		{ PREPARE TRANSACTION 'idem_forget'; }
step commit_2pc		{ COMMIT PREPARED 'idem_forget'; }

session two
step claim			{ SELECT idem_claim('m', 'c'); }
step records		{ SELECT message_id, state, attempt FROM idem_inbox WHERE message_id < 'x' ORDER BY 1; }

session maintenance
step pack			{ SELECT idem_pack(); }

permutation begin forget prepare pack claim commit_2pc claim records
