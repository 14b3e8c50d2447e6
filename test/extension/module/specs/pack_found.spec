# A call has found a record, or a filter has admitted its key.  Then the record
# is packed, changed, merged or expired.

setup
{
	CALL test.truncate_inbox();
	CREATE EXTENSION idem_test;
	SELECT idem_register('c', renew => true);
}
setup				{ SELECT idem_claim('m', 'c'), idem_begin('a', 'c'), idem_abandon('a', 'c'); }
setup				{ SELECT idem_age('10 days') IS NOT NULL AS aged; }
setup				{ VACUUM (INDEX_CLEANUP ON) idem_record; }

teardown			{ DROP EXTENSION idem_test; }

session stopped
step stop_row		{ SELECT idem_test_stop_at('row', 1); }
step stop_table		{ SELECT idem_test_stop_at('table', 1); }
step stop_history	{ SELECT idem_test_stop_at('history', 1); }
step stop_renew		{ SELECT idem_test_stop_at('renew', 1); }
step stop_abandoned	{ SELECT idem_test_stop_at('abandoned', 1); }
step stop_insert	{ SELECT idem_test_stop_at('insert', 1); }
step warm			{ SELECT idem_seen('other', 'c'); }
step claim			{ SELECT idem_claim('m', 'c'); }
step forget			{ SELECT idem_forget('m', 'c'); }
step record			{ SELECT received_at > now() - interval '1 day' AS recent FROM idem_inbox WHERE message_id = 'm'; }
step begin			{ SELECT * FROM idem_begin('a', 'c'); }
step attempt		{ SELECT state, attempt FROM idem_inbox WHERE message_id = 'a'; }

session other
step other_claim	{ SELECT idem_claim('m', 'c'); }
step other_forget	{ SELECT idem_forget('m', 'c'); }
step other_begin	{ SELECT * FROM idem_begin('a', 'c'); }
step other_no_wait	{ SELECT * FROM idem_begin('a', 'c', max_wait => '0'); }
step other_abandon	{ SELECT idem_abandon('a', 'c', 2); }
step other_complete	{ SELECT idem_complete('a', 'c', attempt => 2); }

session maintenance
step pack			{ SELECT idem_pack(); }
step expire			{ CALL test.maintain('10 days'); }
step merge
{
	DO $$
	BEGIN
		FOR i IN 1 .. 3 LOOP
			PERFORM idem_claim(i, 'c');
			COMMIT;
			PERFORM idem_pack();
		END LOOP;
		PERFORM idem_maintain();
		ASSERT (SELECT count(group_id) FROM idem_segments) = 4;
	END $$;
}

session control
setup				{ SELECT pg_advisory_lock(1); }
step release		{ SELECT pg_advisory_unlock(1); }

# During the lookup
permutation warm stop_row claim pack release record
permutation pack stop_history claim merge release record
permutation pack stop_history claim other_claim pack release record
permutation pack stop_history claim other_forget release record
permutation pack stop_history claim expire release record
permutation pack stop_history forget other_claim pack release record
permutation pack stop_history forget other_forget pack release record

# A renewal moves the record against the direction of the lookup.
permutation pack warm stop_table forget other_claim expire release record

# Before a renewal, which must not bring a forgotten record back
permutation stop_renew claim pack release record
permutation stop_renew claim other_forget release record
permutation pack stop_renew claim other_claim release record
permutation pack stop_renew claim merge release record
permutation pack stop_renew claim other_forget release record
permutation pack stop_renew claim other_forget pack release record
permutation pack stop_renew claim other_forget other_claim pack release record
permutation pack stop_renew claim expire release record

# Before the next attempt, which must not repeat a number
permutation stop_abandoned begin pack release attempt
permutation stop_abandoned begin pack other_begin release attempt
permutation stop_insert begin pack other_no_wait other_begin release attempt
permutation pack stop_insert begin other_begin release attempt
permutation pack stop_insert begin other_begin other_abandon pack release attempt
permutation pack stop_insert begin other_begin other_complete pack release attempt
permutation pack stop_abandoned begin expire release attempt
