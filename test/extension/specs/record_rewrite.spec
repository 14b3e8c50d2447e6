# A call has found a record, and waits for the table in order to change it.
# CLUSTER then gives the record's TID to another one.

setup			{ CALL test.truncate_inbox(); SELECT idem_claim('kept', 'c'), idem_claim('forgotten', 'c'); }

session admin
step lock		{ BEGIN; LOCK idem_record IN SHARE MODE; }
step cluster	{ CLUSTER idem_record USING idem_record_pkey; COMMIT; }

session consumer
step forget		{ SELECT idem_forget('forgotten', 'c'); }
step claim		{ SELECT * FROM idem_claim_many(ARRAY['forgotten', 'kept'], 'c'); }

permutation lock forget cluster claim
