# Whoever rebuilds, moves or adds an index waits for a claim that has looked and
# is about to insert: it does so into the page that it has found.  The second
# claim of the message meanwhile wins or is a duplicate, as without them.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
	SELECT count(idem_claim('m-' || i, 'inventory.reserve')) FROM generate_series(1, 100) i;
}

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

# It has looked, found nothing, and is about to insert.
session stopped
step stop				{ SELECT idem_test_stop_at('insert', 1); BEGIN; }
step claim				{ SELECT idem_claim('m-50-a', 'inventory.reserve'); }
step commit				{ COMMIT; }

session other
step other_claim		{ SELECT idem_claim('m-50-a', 'inventory.reserve'); }
step other_claims		{ SELECT count(idem_claim('m-50-' || i, 'inventory.reserve')) FROM generate_series(1, 500) i; }

session changing
step rebuild			{ REINDEX INDEX idem_record_pkey; }
step swap				{ REINDEX INDEX CONCURRENTLY idem_record_pkey; }
step move				{ ALTER INDEX idem_record_pkey SET TABLESPACE pg_default; }
step add				{ CREATE UNIQUE INDEX same_key ON idem_record (consumer_id, message_id); }
step clean				{ VACUUM (INDEX_CLEANUP ON) idem_record; }
step drop				{ ALTER TABLE idem_record DROP CONSTRAINT idem_record_pkey; }

session control
step hold				{ SELECT pg_advisory_lock(1); }
step release			{ SELECT pg_advisory_unlock(1); }
step again				{ SELECT idem_claim('m-50-a', 'inventory.reserve'); }
step found
{
	SET enable_seqscan = off;
	SELECT count(*) FROM idem_record
	WHERE consumer_id = 1 AND message_id = 'm-50-a';
}
teardown				{ SELECT pg_advisory_unlock_all(); }

permutation hold stop claim rebuild release commit again found
permutation hold stop claim move release commit again found
permutation hold stop claim add release commit again found
permutation hold stop claim clean release commit again found
permutation hold stop claim drop release commit again
permutation hold stop claim swap other_claim release commit again found
permutation hold stop claim swap release commit again found

# The page is another's when the claim comes back to it, or split.
permutation hold stop claim other_claim release commit again found
permutation hold stop claim other_claims release commit again found
