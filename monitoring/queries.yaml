# For prometheus-postgres-exporter, --extend.query-path. A role in pg_monitor
# sees all of it, if the extension's schema is in its search_path.
#
# No metric has a label for a message: there is no bound on them. Without
# shared_preload_libraries = 'idem_inbox' the consumer and failing metrics are
# missing. (others) counts for all databases of the server. For the portable
# edition, use the output of "convert.py portable".
#
# A scrape reads no completed records. The time that it takes grows with the
# number of stored and unsent messages.

# Counted since the server's start or idem_stats_reset(). Claims are counted when
# their transaction ends or is prepared, and waits when they end. Other outcomes
# are counted even if the transaction rolls back.
idem_inbox_consumer:
  query: |
    SELECT current_database() AS datname, COALESCE(consumer, '(others)') AS consumer,
           claimed AS claimed_total,
           rolled_back AS rolled_back_total, duplicate AS duplicate_total,
           busy AS busy_total, in_progress AS in_progress_total,
           needs_reconciliation AS needs_reconciliation_total,
           mismatch AS mismatch_total, waits AS waits_total,
           waited_ms / 1000 AS waited_seconds_total,
           completed AS completed_total, taken_over AS taken_over_total,
           abandoned AS abandoned_total, expired AS expired_total,
           COALESCE(extract(epoch FROM last_claim), 0) AS last_claim_timestamp_seconds
    FROM idem_stats
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - consumer: {usage: LABEL, description: "consumer; (others): all beyond idem_inbox.max_consumers"}
    - claimed_total: {usage: COUNTER, description: "claims that were committed"}
    - rolled_back_total: {usage: COUNTER, description: "claims that were rolled back"}
    - duplicate_total: {usage: COUNTER, description: "messages that had been processed"}
    - busy_total: {usage: COUNTER, description: "messages that another open transaction held"}
    - in_progress_total: {usage: COUNTER, description: "messages whose two-phase attempt was running"}
    - needs_reconciliation_total: {usage: COUNTER, description: "messages whose two-phase attempt was left half-done"}
    - mismatch_total: {usage: COUNTER, description: "known messages with other content"}
    - waits_total: {usage: COUNTER, description: "waits of claims for other open transactions"}
    - waited_seconds_total: {usage: COUNTER, description: "time of these waits"}
    - completed_total: {usage: COUNTER, description: "two-phase records completed"}
    - taken_over_total: {usage: COUNTER, description: "two-phase records taken over"}
    - abandoned_total: {usage: COUNTER, description: "two-phase records abandoned"}
    - expired_total: {usage: COUNTER, description: "records that maintenance removed after their retention"}
    - last_claim_timestamp_seconds: {usage: GAUGE, description: "when the last claim was committed; 0: none was"}

# From statistics, file sizes and the list of segments: no record is read.
idem_inbox_generation:
  query: |
    SELECT current_database() AS datname, relation::text AS generation, role, rows_estimate AS rows, bytes,
           extract(epoch FROM age) AS age_seconds
    FROM idem_generation
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - generation: {usage: LABEL, description: "table"}
    - role: {usage: LABEL, description: "current (rows), previous (packed history) or draining (an older version's table)"}
    - rows: {usage: GAUGE, description: "records; exact for history, else an estimate that a crash resets"}
    - bytes: {usage: GAUGE, description: "size with indexes"}
    - age_seconds: {usage: GAUGE, description: "current: time since the last packing; previous: age of the oldest record"}

# The statistics of waits count one when it ends: this is what waits now.
idem_inbox_waiting:
  query: |
    SELECT current_database() AS datname, count(*) AS sessions,
           COALESCE(extract(epoch FROM max(clock_timestamp() - query_start)), 0) AS longest_seconds
    FROM pg_stat_activity
    WHERE datname = current_database() AND state = 'active' AND query ~* 'idem_(claim|begin|deliver|defer|receive)'
      AND wait_event_type IN ('Lock', 'Extension')
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - sessions: {usage: GAUGE, description: "sessions whose claim waits for another transaction"}
    - longest_seconds: {usage: GAUGE, description: "how long the longest of them has run its statement"}

idem_inbox_maintenance:
  query: |
    SELECT current_database() AS datname,
           COALESCE(extract(epoch FROM maintained_at), 0) AS last_timestamp_seconds,
           COALESCE((SELECT setting::int FROM pg_settings WHERE name = 'idem_inbox.naptime'), 60) AS interval_seconds,
           extract(epoch FROM overdue) AS overdue_seconds
    FROM idem_generation WHERE role = 'current'
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - last_timestamp_seconds: {usage: GAUGE, description: "when maintenance last ran; 0: never"}
    - interval_seconds: {usage: GAUGE, description: "idem_inbox.naptime"}
    - overdue_seconds: {usage: GAUGE, description: "how long maintenance has been blocked or has had a backlog"}

idem_inbox_step:
  query: |
    SELECT current_database() AS datname, next_step AS step,
           CASE wait_kind WHEN 'pause' THEN 'maintenance' ELSE wait_kind END AS cause,
           1 AS waiting
    FROM idem_generation WHERE next_step IS NOT NULL
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - step: {usage: LABEL, description: "the next maintenance step: pack, vacuum or expire"}
    - cause: {usage: LABEL, description: "what it waits for: age, transaction (also on a standby or in a replication slot), lock or maintenance"}
    - waiting: {usage: GAUGE, description: "1"}

# Reads no completed record.
idem_inbox_attention:
  query: |
    SELECT current_database() AS datname, consumer, reason, count(*) AS records,
           extract(epoch FROM max(age)) AS oldest_seconds,
           count(*) FILTER (WHERE state = 'retrying') AS retrying,
           count(*) FILTER (WHERE state = 'parked') AS parked,
           GREATEST(extract(epoch FROM now() - min(COALESCE(due_at, since)) FILTER (WHERE state = 'retrying')), 0) AS overdue_seconds
    FROM idem_attention GROUP BY consumer, reason
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - consumer: {usage: LABEL, description: "consumer"}
    - reason: {usage: LABEL, description: "lease ran out, in progress for long, mismatch, given up, overdue, or unsent"}
    - records: {usage: GAUGE, description: "entries of idem_attention"}
    - oldest_seconds: {usage: GAUGE, description: "age of the oldest of them"}
    - retrying: {usage: GAUGE, description: "those that are being retried"}
    - parked: {usage: GAUGE, description: "those that are parked until an operator replays or settles them"}
    - overdue_seconds: {usage: GAUGE, description: "how long the earliest retry has been due; 0: none is"}

# Has rows only during an outage.
idem_inbox_outage:
  query: |
    SELECT current_database() AS datname, consumer, entry, messages, recent AS recent_messages
    FROM idem_failing_consumers
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - consumer: {usage: LABEL, description: "consumer"}
    - entry: {usage: LABEL, description: "letter if processing fails, unsent if publishing does"}
    - messages: {usage: GAUGE, description: "failing messages, if ten or more have been failing for five minutes"}
    - recent_messages: {usage: GAUGE, description: "those that were first stored in the last five minutes"}

idem_inbox_held:
  query: |
    SELECT current_database() AS datname, consumer, count(*) AS messages,
           extract(epoch FROM clock_timestamp() - min(since)) AS oldest_seconds
    FROM idem_keyed_letters WHERE held
    GROUP BY consumer
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - consumer: {usage: LABEL, description: "consumer"}
    - messages: {usage: GAUGE, description: "letters that wait behind an earlier one of their key"}
    - oldest_seconds: {usage: GAUGE, description: "age of the oldest of them"}

# Has a row for each sender with unsent messages.
idem_inbox_unsent:
  query: |
    SELECT current_database() AS datname, consumer, unsent AS messages,
           GREATEST(extract(epoch FROM clock_timestamp() - unsent_due_at), 0) AS overdue_seconds
    FROM idem_backlog WHERE unsent > 0
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - consumer: {usage: LABEL, description: "sender"}
    - messages: {usage: GAUGE, description: "outgoing messages that have not been published"}
    - overdue_seconds: {usage: GAUGE, description: "how long the earliest of them has been due, tried or not; 0: none is"}

# Of the last hour: nothing tells the server that a message was dead-lettered.
idem_inbox_failing:
  query: |
    SELECT current_database() AS datname, consumer, count(*) AS messages,
           max(times) AS times_max
    FROM idem_failing
    WHERE last_at > clock_timestamp() - interval '1 hour'
    GROUP BY consumer
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - consumer: {usage: LABEL, description: "consumer"}
    - messages: {usage: GAUGE, description: "messages whose claims were rolled back within an hour, and not committed since"}
    - times_max: {usage: GAUGE, description: "how often for the worst of them"}

idem_inbox_health:
  query: |
    SELECT current_database() AS datname, "check" AS check_name,
           CASE status WHEN 'ok' THEN 0 WHEN 'warning' THEN 1 ELSE 2 END AS status
    FROM idem_health()
  metrics:
    - datname: {usage: LABEL, description: "database"}
    - check_name: {usage: LABEL, description: "check of idem_health()"}
    - status: {usage: GAUGE, description: "0 ok, 1 warning, 2 error"}
