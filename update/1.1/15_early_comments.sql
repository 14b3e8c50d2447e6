--
-- Early layout: the comments of idem_inbox--1.0.sql that are missing or differ.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	COMMENT ON DOMAIN idem_id IS
	'a message''s id for people: text, and comparable with a uuid or a number';
	COMMENT ON OPERATOR = (idem_id, uuid) IS 'the id is the UUID, in its canonical text';
	COMMENT ON OPERATOR = (uuid, idem_id) IS 'the id is the UUID, in its canonical text';
	COMMENT ON OPERATOR = (idem_id, int8) IS 'the id is the number''s digits';
	COMMENT ON OPERATOR = (int8, idem_id) IS 'the id is the number''s digits';
	COMMENT ON OPERATOR <> (idem_id, uuid) IS 'the id is not the UUID';
	COMMENT ON OPERATOR <> (uuid, idem_id) IS 'the id is not the UUID';
	COMMENT ON OPERATOR <> (idem_id, int8) IS 'the id is not the number';
	COMMENT ON OPERATOR <> (int8, idem_id) IS 'the id is not the number';
	COMMENT ON OPERATOR FAMILY idem_id_ops USING btree IS
	'what comparisons of a message''s id mean in one of rows; not for indexes';
	COMMENT ON COLUMN idem_consumer.renew IS
	'whether a record''s retention begins anew when a duplicate is delivered';
	COMMENT ON COLUMN idem_consumer.created_at IS
	'infinity: idem_unregister() is about to delete the consumer';
	COMMENT ON COLUMN idem_ring.skipped IS
	'time that passed without being counted as age, since the ring began';
	COMMENT ON COLUMN idem_ring.turned_at IS
	'when the latest turns were, and in turned_skipped what had been skipped by then';
	COMMENT ON COLUMN idem_ring.departures IS
	'what idem_departures stood at when snapshot_horizon was stored';
	COMMENT ON COLUMN idem_ring.search_phase IS
	'how far the search for records that outlive the sealed generation has come: 0 not begun, 1 unfinished records, 2 those of consumers that are kept longer, 3 ended; the other search_ columns say to which entry, and by which policies';
	COMMENT ON COLUMN idem_ring.look_in_kept IS
	'whether claims look into idem_kept, too';
	COMMENT ON COLUMN idem_ring.filter_collects IS
	'whether all who insert into the sealed generation know that its filter collects';
	COMMENT ON COLUMN idem_ring.kept_block IS
	'from which block on idem_kept is yet to be looked through for what has expired; NULL: not before the next turn';
	COMMENT ON SEQUENCE idem_departures IS
	'counts the records that left their generation before it was emptied; for idem_maintain()';
	COMMENT ON FUNCTION idem_filter_handler(internal) IS
	'the access method idem_filter';
	COMMENT ON ACCESS METHOD idem_filter IS
	'a filter of keys that tells claims which messages a sealed generation certainly lacks; not for queries';
	COMMENT ON TABLE idem_kept IS
	'finished records of consumers whose retention is longer than idem_inbox.retention; read the view idem_inbox';
	COMMENT ON FUNCTION idem_text_handler(internal) IS
	'the access method idem_text';
	COMMENT ON ACCESS METHOD idem_text IS
	'finds records by their id''s text in the table''s unique index; holds nothing itself';
	COMMENT ON TABLE idem_quarantine IS
	'deliveries whose fingerprint differs from the record''s, counted, and messages that were given up, with an empty fingerprint; read idem_attention, settle with idem_resolve(). A row not delivered again for twice idem_inbox.retention is deleted';
	COMMENT ON TABLE idem_resolution IS
	'decisions taken with idem_resolve(), and what idem_forget_many() forgot, by whom and when; kept for twice idem_inbox.retention';
	COMMENT ON FUNCTION idem_replace_ring() IS
	'trigger: a state that is inserted takes the place of the one that is there, and whoever writes one forgets its horizons';
	COMMENT ON FUNCTION idem_clock() IS
	'the current time, for the view idem_inbox';
	COMMENT ON VIEW idem_inbox IS
	'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; filter on message_id and consumer to use the index';
	COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
	'claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
	COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
	'phase one of a two-phase record, for a side effect outside the database: in progress once committed, and committed synchronously. attempt: the fencing token of the further calls, NULL unless claimed. lease: how long a redelivery is told in_progress (NULL: the consumer''s, else idem_inbox.lease). fingerprint, max_wait and errors: as idem_claim(). Call it in FROM: (idem_begin(...)).* calls it twice';
	COMMENT ON FUNCTION idem_finish(jsonb) IS
	'declares the one-transaction claims of this transaction finished and stores the result with them; returns how many they are. Errors: 54000 for a result with more than 1000 claims, 42501 for a result with a claim that another role made, for a consumer that is not the current one''s';
	COMMENT ON FUNCTION idem_status(anycompatible, text) IS
	'the record of a message as one row, no row without a record: state completed, in_progress or needs_reconciliation, times, attempt (NULL: it has no number), lease and the stored result; or, as abandoned, the number that an attempt has left which was given up. Also on a hot standby';
	COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
	'the side effect certainly did not happen: gives the attempt up, so that the message can be claimed again, with the next number; false if there is none or it is completed. attempt: the fencing token; NULL: not checked. Errors: 55000 at another attempt, else as idem_claim()';
	COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
	'gives a message up that fails every time: from the commit on it is a duplicate, to be acknowledged, and idem_attention lists it with the reason, until somebody settles it with idem_resolve(); false if it has a record already, which stays. payload: to process it later, if the broker will not have it any more. Errors: 22004 without a reason, else as idem_claim()';
	COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
	'a person''s decision on what idem_attention lists, recorded with role and time in idem_resolution: complete (the side effect happened), abandon (it certainly did not), forget (process the message again), dismiss (leave it at that: a delivery with other content, or a message that was given up); true if it changed anything. Errors: 22023 for another action, P0002 to complete without a record, else as idem_claim()';
	COMMENT ON VIEW idem_attention IS
	'what a person should look at: attempts whose lease ran out, attempts in progress for longer than idem_inbox.attention_after, deliveries with other content, messages that were given up (error: why; payload: only for who may read idem_quarantine); who claimed or delivered, as of then, and the call that resolves each';
	COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
	'for the administrator: forgets the record, so that the message is processed again, with the next attempt''s number if it had one; false without a record';
	COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
	'for the administrator: forgets finished records of a consumer, so that their messages are processed again: those received from received_from on and before received_to (NULL, or later: the call''s begin), of the messages named, if any are. In batches, each committed by itself, with a row in idem_resolution for each record; records: how many. two_phase: those with an attempt''s number, too; dry_run: only count. Errors: 22004 if both received_from and message_ids are NULL, 25001 in a transaction block unless it is a dry run, else as idem_claim()';
	COMMENT ON FUNCTION idem_short_id(text) IS
	'an id that may be too long, such as a mail''s Message-ID: up to 1024 bytes as it is, else its digest (SHA-256). No two ids give one. Pass each call of a consumer the same: what the producer sent, shortened once';
	COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
	'creates a consumer or changes its policy; what is NULL stays as it is, in a new consumer as the settings say. retention: how long its records are kept if longer than idem_inbox.retention; lease: of attempts that name none; owner: the role whose members may act for it, of a new consumer the current role; renew: whether retention begins anew at each duplicate. To go back to a setting, set the column of idem_consumer to NULL. Errors: 42501 if the current role is no member of the present or the new owner, 42704 for an unknown role';
	COMMENT ON PROCEDURE idem_unregister(text, bool) IS
	'for the administrator: a consumer goes, with its policy and counters; its records are no longer shown and go with their generation. Waits for the transactions that are open; meanwhile claims for it are error 55006, afterwards they are a new consumer''s. unfinished: forget its records that are not completed. Errors: 42704 for an unknown consumer, 55000 if it has such records and unfinished is not set, 25001 in a transaction block, else as idem_claim()';
	COMMENT ON FUNCTION idem_maintain() IS
	'takes one maintenance step and says which: opened (the next generation, or the table of records that are kept longer), sealed (the current one), filtered (a step was taken to build the filter of the sealed generation), moved (a batch of records that outlive the sealed generation), emptied (the sealed generation), expired (a part of the records that are kept longer: those whose time is over were deleted), waiting (a step is due, but a transaction or a lock is in its way), nothing (no step is due). Waits for nobody; in a transaction block it takes one step, whose locks last until the block ends. For those who cannot preload the worker. Error: 25006 when read-only';
	COMMENT ON FUNCTION idem_filter_rows() IS
	'the filters of the generations: off (not built), collecting (being built) or ready, and their size in bytes';
	COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
	'whether the filter of generation 1, 2 or 3 says that it certainly has no record of the message; false also if it is not ready. Error: 22023 for another generation';
	COMMENT ON FUNCTION idem_check() IS
	'what should not be: the records of sealed generations that their filter denies. No row: all is well. Reads the whole of each such generation';
	COMMENT ON VIEW idem_generation IS
	'the ring''s generations: role (current, next, previous, spare; kept: no generation, but where records of consumers with a longer retention are kept, if there are any), since when, the age that counts towards retention, rows (estimated) and bytes; for the one that the next maintenance step changes, that step and what it waits for; for the current one, when maintenance last ran';
	COMMENT ON VIEW idem_stats IS
	'counters per consumer of this database, since the server''s start or idem_stats_reset(). Empty unless the library is in shared_preload_libraries. claimed: committed claims; rolled_back: claims that were not; duplicate to mismatch: answers given; waits, waited_ms: for other open transactions; completed, taken_over, abandoned: of two-phase records; expired: records of these claims that went with their generation, and those that were kept longer, when they are deleted. A transaction counts when it ends, a prepared one when it is prepared. consumer NULL: all that found no place in idem_inbox.max_consumers, of all databases';
	COMMENT ON FUNCTION idem_failing_rows() IS
	'the list behind the view idem_failing';
	COMMENT ON VIEW idem_failing IS
	'messages whose claims were rolled back, and not committed since: times, first and last. A handler that always fails shows here. Empty unless the library is in shared_preload_libraries; the idem_inbox.max_failing messages that failed most often, since the server''s start or idem_stats_reset()';
	COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
	'how often claims of a message were rolled back since the last that was committed, and when; one row, 0 if none is known: see idem_failing for what is. For a handler that has failed, after its ROLLBACK, to decide about idem_dead(). Errors: 55000 unless the library is in shared_preload_libraries, else as idem_claim()';
END
$early$;

