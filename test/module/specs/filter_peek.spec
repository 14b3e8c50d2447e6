# A claim is stopped when it has looked into the sealed generation's filter
# without locking it.  Who replaces or drops the filter meanwhile does not wait
# for the claim, and a row may then come past it.
# The look itself guards against that, and so does the claim, whose view is not
# the same after such a change: only without both is the claim won.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_claim('m-1', 'mail');
	SELECT idem_maintain();
}
setup					{ CALL test.turn(); }
setup					{ CALL test.turn(); }
setup					{ CALL idem_test_filter(); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

session stopped
# the filter's pages are at hand for those only who use them often
step warm				{ SELECT idem_claim('m-warm-' || i, 'mail') FROM generate_series(1, 6) AS i; }
step stop				{ SELECT idem_test_stop_at('peek', 1); }
step claim				{ SELECT idem_claim('m-late', 'mail'); }

session other
step reindex			{ REINDEX INDEX idem_generation_1_filter; }
step drop				{ DROP INDEX idem_generation_1_filter; }
step late_insert		{ INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id) SELECT now(), now(), consumer_id, 'm-late' FROM idem_consumer; }
step state				{ SELECT state FROM idem_filter_rows() WHERE generation = 1; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
teardown				{ SELECT pg_advisory_unlock_all(); }

permutation state warm hold stop claim reindex late_insert release
permutation warm hold stop claim drop late_insert release
# nothing has happened to it
permutation warm hold stop claim release
