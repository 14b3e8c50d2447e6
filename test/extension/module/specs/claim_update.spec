# A claim is stopped where a record is being changed at the same moment: by the
# transaction that has inserted it, before the new version is in the index; and
# by another one that commits while the claim visits the versions.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
	-- An index that a completion enters before the key index, and waits there.
	CREATE FUNCTION pause(timestamptz, int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
	BEGIN
		IF $1 IS NOT NULL AND $2 IS NOT NULL THEN
			PERFORM pg_advisory_lock_shared(2), pg_advisory_unlock_shared(2);
		END IF;
		RETURN 0;
	END $$;
	CREATE INDEX pausing ON idem_record (pause(completed_at, attempt));
}
setup					{ REINDEX INDEX CONCURRENTLY idem_record_pkey; }
setup					{ CREATE UNIQUE INDEX covering ON idem_record (consumer_id, message_id) INCLUDE (fingerprint); }

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
	DROP FUNCTION pause;
}

session first
step begin				{ BEGIN; }
step begin_message		{ SELECT idem_begin('m-1', 'inventory.reserve', lease => '0'); }
step complete			{ SELECT idem_complete('m-1', 'inventory.reserve'); }
step commit				{ COMMIT; }

session claimer
step claim_now			{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step no_wait			{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step stop				{ SELECT idem_test_stop_at('insert', 1), idem_test_stop_at_row('idem_record', 2, 2); BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claimer_commit		{ COMMIT; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
step hold_row			{ SELECT pg_advisory_lock(2); }
step release_row		{ SELECT pg_advisory_unlock(2); }
step drop_pausing		{ DROP INDEX pausing, covering; }
step rows				{ SELECT * FROM idem_test_rows; }
teardown				{ SELECT pg_advisory_unlock_all(); }

permutation hold_row begin begin_message complete claim_now release_row commit rows
permutation hold_row begin begin_message complete no_wait release_row commit rows
permutation drop_pausing hold hold_row stop claim begin_message release complete release_row claimer_commit rows
