# A take acts on what a letter is once it has the lock, not on what it was when it was chosen.

# The last try of "a" was never reported.  A take notes that before it
# locks "b", so a trigger can stop it between the two.
setup
{
	CALL test.empty_inbox();
	SELECT idem_receive('a', 'c', 'body');
	SELECT FROM idem_retry_take('c');
	SELECT idem_receive('b', 'c', 'body'), idem_dead('parked', 'c', 'down'), idem_set_key('parked', 'c', 'key');
	SELECT idem_age('1 hour');
	CREATE TABLE moment (at timestamptz);
	CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
	CREATE TRIGGER pause AFTER UPDATE ON idem_letter
		FOR EACH ROW WHEN (NEW.message_id = 'a') EXECUTE FUNCTION pause();
}

teardown
{
	DROP TRIGGER pause ON idem_letter;
	DROP FUNCTION pause();
	DROP TABLE moment;
}

session other
step pause			{ BEGIN; SELECT FROM pg_advisory_xact_lock(1); }
step lock_table		{ BEGIN; LOCK idem_letter IN EXCLUSIVE MODE; }
step other_take		{ SELECT message_id FROM idem_retry_take('c', 2, '1 hour'); }
step dismiss_a		{ SELECT idem_settle('a', 'c', 'letter', 'dismiss'); }
step dismiss_b		{ SELECT idem_settle('b', 'c', 'letter', 'dismiss'); }
step hold_a			{ SELECT idem_set_key('a', 'c', 'key'); }
step hold_b			{ SELECT idem_set_key('b', 'c', 'key'); }
step unblock		{ SELECT idem_settle('parked', 'c', 'letter', 'dismiss'); }
step note			{ INSERT INTO moment VALUES (clock_timestamp()); }
step commit			{ COMMIT; }

session taker
step take			{ SELECT message_id FROM idem_retry_take('c', 2, '1 hour'); }
step wake			{ SELECT FROM idem_has_due('c'); }
step lease			{ SELECT leased_until >= at + '1 hour' AS whole FROM idem_letter, moment WHERE message_id = 'b'; }

# It leaves "b" out if that has been taken, dismissed or held meanwhile.
permutation pause take other_take commit
permutation pause take dismiss_b commit
permutation pause take hold_b commit

# The wait does not use up the lease.
permutation lock_table take note commit lease

# A letter that is about to be woken is dismissed.  The next take wakes "b" instead.
permutation hold_a hold_b take unblock lock_table wake dismiss_a commit take
