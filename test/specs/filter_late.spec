# A row that comes into the sealed generation while its filter is built: past
# the functions, as logical replication or a person may write it.  Whenever it
# commits, it is known; the filter believes in nothing before.

setup
{
	CREATE EXTENSION idem_inbox;
}
setup
{
	SELECT idem_claim('m-1', 'mail');
	SELECT idem_maintain();
	UPDATE idem_ring SET current_age = '1 year';
}
setup					{ CALL test.maintain(); }
setup					{ CALL test.maintain(); }

teardown
{
	DROP EXTENSION idem_inbox;
}

session ring
step maintain			{ CALL test.maintain(); }
step try				{ CALL test.maintain(1); }
step state				{ SELECT state FROM idem_filter_rows() WHERE generation = 1; }
step check				{ SELECT * FROM idem_check(); }

# in the way, until the horizon is stored
session guest
step guest_begin		{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step guest_end			{ COMMIT; }

session late
step late_begin			{ BEGIN; }
step late_insert		{ INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id) SELECT now(), now(), consumer_id, 'm-late' FROM idem_consumer; }
step late_insert_more	{ INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id) SELECT now(), now(), consumer_id, 'm-more' FROM idem_consumer; }
step late_claim			{ SELECT idem_claim('m-2', 'mail'); }
step late_commit		{ COMMIT; }

session consumer
step claim				{ SELECT idem_claim(id, 'mail') FROM unnest(ARRAY['m-1', 'm-late', 'm-more']) AS id; }
step claim_first		{ SELECT idem_claim('m-1', 'mail'); }
step seen				{ SELECT idem_seen('m-1', 'mail'), idem_seen('m-late', 'mail'); }

# Inserted before the filter collects, committed while it does.
permutation guest_begin try late_begin late_insert guest_end maintain state try claim_first state late_commit maintain state check claim
# The same, with an insertion after it has begun to collect.
permutation guest_begin try late_begin late_insert guest_end maintain state late_insert_more late_commit maintain state check claim
# Inserted while it collects, and when it is ready.
permutation maintain state late_insert claim_first maintain state late_insert_more check claim
permutation maintain late_begin late_insert try state late_commit check claim
permutation maintain maintain late_begin late_insert seen late_commit seen check claim
# A claim holds it up as it holds up any step, but not the reverse.
permutation maintain late_begin late_claim try claim_first late_commit maintain state claim_first
