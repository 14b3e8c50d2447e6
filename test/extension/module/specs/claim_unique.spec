# A second unique index over the table's key, as REINDEX CONCURRENTLY makes
# one and leaves one behind if it is cancelled, and as somebody may add: who
# loses a race in one of them is told what the winner's record says, not 23505.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
	CREATE UNIQUE INDEX same_key ON idem_record (consumer_id, message_id);
	CREATE UNIQUE INDEX other_key ON idem_record (message_id, consumer_id);
}

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

# It has looked, found nothing, and is about to insert.
session stopped
step stop				{ SELECT idem_test_stop_at('insert', 1); BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claim_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step claim_many			{ SELECT * FROM idem_claim_many(ARRAY['m-1', 'm-0'], 'inventory.reserve'); }
step begin_message		{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step commit				{ COMMIT; }

session other
step other_begin		{ BEGIN; }
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_message		{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step other_complete		{ SELECT idem_complete('m-1', 'inventory.reserve'); }
step other_commit		{ COMMIT; }
step other_rollback		{ ROLLBACK; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
step swap				{ REINDEX INDEX CONCURRENTLY idem_record_pkey; }
step add_changing		{ CREATE UNIQUE INDEX changing ON idem_record (consumer_id, message_id, completed_at); }
step rows				{ SELECT * FROM idem_test_rows; }
teardown				{ SELECT pg_advisory_unlock_all(); }

permutation hold stop claim other_claim release commit rows
permutation hold stop claim other_begin other_claim release other_commit commit rows
permutation hold stop claim other_begin other_claim release other_rollback commit rows
permutation hold stop claim_no_wait other_begin other_claim release commit other_commit rows
permutation hold stop claim_many other_begin other_claim release other_commit commit rows
permutation hold stop begin_message other_begin other_claim release other_commit commit rows

# An update's new entries wait for nobody who has lost against the old ones.
permutation hold stop claim other_message release other_complete commit rows

# The arbiter has been replaced since the look.
permutation swap hold stop claim other_claim release commit rows

# An index over a column that an update changes is checked, the key's is not.
permutation add_changing hold stop claim other_message release other_complete commit rows
