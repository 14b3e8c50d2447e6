--
-- Counters in shared memory
--
CREATE FUNCTION idem_stats_rows(
	OUT consumer_id int4,
	OUT claimed int8, OUT rolled_back int8, OUT duplicate int8, OUT busy int8,
	OUT in_progress int8, OUT needs_reconciliation int8, OUT mismatch int8,
	OUT waits int8, OUT waited_ms float8,
	OUT completed int8, OUT taken_over int8, OUT abandoned int8,
	OUT expired int8, OUT last_claim timestamptz, OUT since timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem_stats_rows() IS
'internal: the counters behind the view idem_stats, by the consumer''s number';
REVOKE ALL ON FUNCTION idem_stats_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_stats_rows() TO pg_monitor;

CREATE VIEW idem_stats AS
	SELECT c.name AS consumer,
		   s.claimed, s.rolled_back, s.duplicate, s.busy, s.in_progress,
		   s.needs_reconciliation, s.mismatch, s.waits, s.waited_ms,
		   s.completed, s.taken_over, s.abandoned, s.expired,
		   s.last_claim, s.since
	FROM idem_stats_rows() s
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id
	WHERE c.name IS NOT NULL OR s.consumer_id IS NULL;
COMMENT ON VIEW idem_stats IS
'counters per consumer of this database, since the server''s start or idem_stats_reset(). Empty unless the library is in shared_preload_libraries. claimed: committed claims; rolled_back: claims that were not; duplicate to mismatch: answers given; waits, waited_ms: for other open transactions; completed, taken_over, abandoned: of two-phase records; expired: records that maintenance has deleted. A transaction counts when it ends, a prepared one when it is prepared. consumer NULL: all that found no place in idem_inbox.max_consumers, of all databases';
GRANT SELECT ON idem_stats TO pg_monitor;

-- idem_stats_rows() cannot gain a column without breaking its callers.
CREATE FUNCTION idem_stream_stats_rows(OUT consumer_id int4, OUT out_of_order int8)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem_stream_stats_rows() IS
'internal: the counters behind the view idem_stream_stats';
REVOKE ALL ON FUNCTION idem_stream_stats_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_stream_stats_rows() TO pg_monitor;

CREATE VIEW idem_stream_stats AS
	SELECT c.name AS consumer, s.out_of_order
	FROM idem_stream_stats_rows() s
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id
	WHERE c.name IS NOT NULL OR s.consumer_id IS NULL;
COMMENT ON VIEW idem_stream_stats IS
'out_of_order outcomes per consumer; collected and reset with idem_stats, which counts the other outcomes';
GRANT SELECT ON idem_stream_stats TO pg_monitor;

CREATE FUNCTION idem_failing_rows(
	OUT consumer text, OUT message_id idem_message_id,
	OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem_failing_rows() IS
'internal: the list behind the view idem_failing';
REVOKE ALL ON FUNCTION idem_failing_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_failing_rows() TO pg_monitor;

CREATE VIEW idem_failing AS
	SELECT f.consumer, f.message_id::idem_id AS message_id, f.times, f.first_at, f.last_at
	FROM idem_failing_rows() f;
COMMENT ON VIEW idem_failing IS
'messages whose claims were rolled back, and not committed since: times, first and last. A handler that always fails shows here. Empty unless the library is in shared_preload_libraries; the idem_inbox.max_failing messages that failed most often, since the server''s start or idem_stats_reset()';
GRANT SELECT ON idem_failing TO pg_monitor;

CREATE FUNCTION idem_failures(
	message_id anycompatible, consumer text,
	OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'advanced: how often and when claims of a message were rolled back since it last succeeded; see idem_failing. Errors: 55000 unless the library is preloaded, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_failures(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_stats_reset(consumer text DEFAULT NULL) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_stats_reset(text) IS
'advanced: resets the counters and failures of a consumer or, with NULL, of the whole database. Errors: 42501 for another owner''s consumer, or for NULL unless the caller owns the extension, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_stats_reset(text) FROM PUBLIC;
