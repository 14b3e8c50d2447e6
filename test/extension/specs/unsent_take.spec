# Sweepers wait for nobody, and keep the order of each claim.

setup
{
	CALL test.empty_inbox();
	SELECT idem_claim('a', 'c'), idem_send_text('q', 'a1'), idem_send_text('q', 'a2');
	SELECT idem_claim('b', 'c'), idem_send_text('q', 'b1', NULL, 'b', 'c');
	CREATE FUNCTION take(how_many int) RETURNS text LANGUAGE sql
	AS $$ SELECT string_agg(convert_from(body, 'UTF8'), ' ') FROM idem_unsent_take('c', how_many, '0') $$;
}

teardown
{
	DROP FUNCTION take;
}

session one
step begin		{ BEGIN; }
step take_one	{ SELECT take(1); }
step commit		{ COMMIT; }
step rollback	{ ROLLBACK; }
step sent		{ SELECT idem_sent(array_agg(id)) FROM idem_outbox WHERE body = 'a1'; }

session two
step begin_two	{ BEGIN; }
step take_all	{ SELECT take(100); }
step commit_two	{ COMMIT; }
step sent_two	{ SELECT idem_sent(array_agg(id)) FROM idem_outbox WHERE body = 'a1'; }

# the second message waits for the first, whether or not its taking has committed
permutation begin take_one take_all commit take_all sent take_all
permutation begin take_one take_all rollback take_all

# a message that is held back while the one before it is deleted is woken
permutation take_one begin_two take_all sent commit_two take_all
permutation take_one begin sent take_all commit take_all

# a message that is taken while it is deleted is still deleted
permutation begin take_one sent_two commit take_all
