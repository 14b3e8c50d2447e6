# Sessions remember where the state and the filters are.  Rewriting the tables
# or their indexes moves those rows, and later packing must still be noticed.

setup				{ CALL test.truncate_inbox(); SELECT idem_claim('forgotten', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('packed', 'c'); }
# This leaves dead rows in front of the live ones.
setup				{ SELECT idem_pack(), idem_forget('forgotten', 'c'); }
setup				{ SELECT idem_pack(), idem_claim('row', 'c'); }

session consumer
step claim			{ SELECT * FROM idem_claim_many(ARRAY['packed', 'row'], 'c'); }
step claim_later	{ SELECT * FROM idem_claim_many(ARRAY['forgotten', 'later', 'packed', 'row'], 'c'); }

session admin
step later			{ SELECT idem_claim('later', 'c'); }
step pack			{ SELECT idem_pack(); }
step vacuum
{
	VACUUM FULL idem_record, idem_ring, idem_history_segment, idem_history_filter, idem_history_block;
}
step vacuum_filter	{ VACUUM FULL idem_history_filter; }
step cluster_ring	{ CLUSTER idem_ring USING idem_ring_pkey; }
step cluster
{
	CLUSTER idem_record USING idem_record_pkey;
	CLUSTER idem_history_segment USING idem_history_segment_pkey;
	CLUSTER idem_history_filter USING idem_history_filter_pkey;
	CLUSTER idem_history_block USING idem_history_block_pkey;
}
step reindex		{ REINDEX SCHEMA CONCURRENTLY public; }
step check			{ SELECT * FROM idem_check(); }

permutation claim vacuum claim later pack claim_later check
permutation claim vacuum later pack claim_later
permutation claim vacuum_filter claim later pack vacuum_filter claim_later
permutation claim later cluster_ring pack claim_later
permutation claim cluster claim later pack cluster claim_later check
permutation claim reindex claim later pack claim_later check
