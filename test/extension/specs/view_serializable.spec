# A serializable transaction has looked for a message in the view and not seen it;
# another claims it and has not seen what the first one writes.  No order of the two
# explains that: one of them fails, also when the view found its answer by index.

setup
{
	CALL test.truncate_inbox();
	SELECT idem_register('inventory.reserve');
	CREATE TABLE note (message_id text);
}

teardown
{
	DROP TABLE note;
}

session reader
setup				{ BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off; }
step look			{ SELECT count(*) FROM idem_inbox WHERE message_id = 'm-1' AND consumer = 'inventory.reserve'; }
step note			{ INSERT INTO note VALUES ('m-1'); }
step reader_end		{ COMMIT; }

session claimer
setup				{ BEGIN ISOLATION LEVEL SERIALIZABLE; }
step read			{ SELECT count(*) FROM note; }
step claim			{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step claimer_end	{ COMMIT; }

permutation look read note claim reader_end claimer_end
