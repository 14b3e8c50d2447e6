# At SERIALIZABLE, a packed record behaves like a row: reading it conflicts with
# forgetting it, in either order, and with nothing else.

setup
{
	CALL test.truncate_inbox();
	CREATE TABLE shipped (id text);
	SELECT idem_claim('m', 'c'), idem_claim('other', 'c');
}

teardown
{
	DROP TABLE shipped;
}

session shipper
step ship			{ BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO shipped SELECT 'm' WHERE idem_seen('m', 'c'); }
step shipper_end	{ COMMIT; }
step fetch			{ BEGIN ISOLATION LEVEL SERIALIZABLE; DECLARE r CURSOR FOR SELECT FROM idem_inbox; MOVE 1 IN r; }

session forgetter
step check			{ BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM shipped; }
step forget			{ SELECT idem_forget('m', 'c'); }
step unrelated		{ SELECT idem_forget('other', 'c'), idem_claim('new', 'c'); }
step forgetter_end	{ COMMIT; }

session maintenance
step fill			{ SELECT count(idem_claim(i, 'c')) FROM generate_series(1, 3000) i; }
step pack			{ CALL test.pack(); }
step cleanup		{ CALL test.advance_clock('6 hours'); SELECT idem_maintain() IS NOT NULL AS done; }

permutation pack ship check forget forgetter_end shipper_end
permutation pack check forget ship forgetter_end shipper_end
permutation ship pack check forget forgetter_end shipper_end
permutation pack ship check unrelated forgetter_end shipper_end

# A cursor in the middle of a segment does not hold up the vacuuming of history.
# The dead block has to be on another page than the cursor's.
permutation fill pack check unrelated forgetter_end pack fetch cleanup shipper_end
