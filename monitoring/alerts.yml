# Alert rules over the metrics of queries.yaml.  Each description names what to
# run in psql; see docs/operations/monitoring.md.  An alert works on both editions
# unless it is marked.
#
# The label server is the address by which an exporter reaches PostgreSQL, which is
# often 127.0.0.1 on every machine.  So each rule keeps the label instance too.
groups:
  - name: idem_inbox
    rules:
      # Dead letters that are being retried, and effects that will be repeated, need no operator yet.
      - alert: IdemInboxAttention
        expr: >-
          max by (instance, server, datname, consumer, reason) (
            idem_inbox_attention_records - idem_inbox_attention_retrying{reason!="unsent"}
            or idem_inbox_attention_records) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages of {{ $labels.consumer }} need attention: {{ $labels.reason }}"
          description: "SELECT * FROM idem_attention WHERE consumer = '{{ $labels.consumer }}' ORDER BY since; the resolve column has the actions that can settle each entry."

      # The metric appears after five minutes of failures, so this fires after ten.
      - alert: IdemInboxFailuresGrowing
        expr: max by (instance, server, datname, consumer, entry) (idem_inbox_outage_messages) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages of {{ $labels.consumer }} keep failing to be {{ if eq $labels.entry \"unsent\" }}published{{ else }}processed{{ end }}"
          description: "The messages are stored, so the broker's queue may be empty. SELECT * FROM idem_failing_consumers; shows an operator the commonest cause."

      # This covers a failed outgoing message too, so the next alert can fire for the same message.
      - alert: IdemInboxRetriesStalled
        expr: max by (instance, server, datname, consumer, reason) (idem_inbox_attention_overdue_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a retry of {{ $labels.consumer }} has been due for {{ $value | humanizeDuration }}: {{ $labels.reason }}"
          description: "Check that the application runs its retry loop, and whatever sends its outgoing messages. SELECT * FROM idem_attention WHERE state = 'retrying';"

      # A relay that has died serves no metrics, so this asks the database.
      - alert: IdemInboxOutboxStalled
        expr: max by (instance, server, datname, consumer) (idem_inbox_unsent_overdue_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "an outgoing message of {{ $labels.consumer }} has been due for {{ $value | humanizeDuration }}"
          description: "Nothing takes it, or what does is that far behind. Only a runner or relay performs effects. SELECT consumer, unsent, unsent_due_at FROM idem_backlog;"

      # A line can fall behind although every try succeeds.
      - alert: IdemInboxHeldLong
        expr: max by (instance, server, datname, consumer) (idem_inbox_held_oldest_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a message of {{ $labels.consumer }} has been held for {{ $value | humanizeDuration }}"
          description: "The first letter of its key keeps failing, or the line grows faster than it drains. SELECT * FROM idem_lines WHERE consumer = '{{ $labels.consumer }}' ORDER BY since;"

      - alert: IdemInboxMessageFails  # extension only
        expr: max by (instance, server, datname, consumer) (idem_inbox_failing_times_max) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a message of {{ $labels.consumer }} was rolled back {{ $value }} times"
          description: "SELECT * FROM idem_failing WHERE consumer = '{{ $labels.consumer }}' ORDER BY times DESC; then look for its id in the consumer's log, and dead-letter it."

      - alert: IdemInboxWaits  # extension only
        expr: sum by (instance, server, datname, consumer) (rate(idem_inbox_consumer_waited_seconds_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "claims of {{ $labels.consumer }} wait for each other, {{ $value | humanize }} at any time"
          description: "A transaction that claimed stays open, or one message is delivered to many at once. See who waits for whom in monitoring/cheatsheet.sql."

      - alert: IdemInboxWaitsLong
        expr: max by (instance, server, datname) (idem_inbox_waiting_longest_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a claim has waited for {{ $value | humanizeDuration }}"
          description: "The transaction that claimed the message stays open. See who waits for whom in monitoring/cheatsheet.sql."

      # The portable edition has only the health check.
      - alert: IdemInboxNotMaintained
        expr: >-
          (time() - max by (instance, server, datname) (idem_inbox_maintenance_last_timestamp_seconds)
            > 10 * max by (instance, server, datname) (idem_inbox_maintenance_interval_seconds)
            unless on (instance, server, datname) idem_inbox_health_status{check_name="maintenance"} == 0)
          or (max by (instance, server, datname) (idem_inbox_health_status{check_name="maintenance"}) > 0
            unless on (instance, server, datname) idem_inbox_maintenance_last_timestamp_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "maintenance is overdue, so records outlive their retention"
          description: "Preload idem_inbox or schedule idem_maintain(). SELECT * FROM idem_health(); has the details."

      - alert: IdemInboxRingBlocked  # extension only
        expr: max by (instance, server, datname, step) (idem_inbox_step_waiting{cause=~"transaction|lock"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "maintenance step {{ $labels.step }} is blocked by a transaction, a standby, a replication slot or a lock"
          description: "Claims go on, but the inbox grows. SELECT next_step, waits_for FROM idem_generation; names the blocker."

      - alert: IdemInboxBehind  # extension only
        expr: >-
          max by (instance, server, datname) (idem_inbox_maintenance_overdue_seconds)
            > 10 * max by (instance, server, datname) (idem_inbox_maintenance_interval_seconds)
          unless on (instance, server, datname) idem_inbox_step_waiting{cause=~"transaction|lock"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "maintenance has had a backlog for {{ $value | humanizeDuration }}"
          description: "Have the scheduled job repeat idem_maintain() until nothing is due, or raise maintenance_work_mem."

      - alert: IdemInboxConsumersUncounted  # extension only
        expr: max by (instance, server) (idem_inbox_consumer_claimed_total{consumer="(others)"}) > 0
        labels: {severity: info}
        annotations:
          summary: "more consumers than idem_inbox.max_consumers: some are counted as one"
          description: "Raise idem_inbox.max_consumers, which costs about 200 bytes per consumer and needs a restart."

      # Maintenance, overdue retries and a stalled outbox have rules of their own above.
      - alert: IdemInboxUnhealthy
        expr: >-
          max by (instance, server, datname, check_name) (
            idem_inbox_health_status{check_name!="maintenance"}
            unless (idem_inbox_health_status{check_name="retries"} == 1
              and on (instance, server, datname)
                (idem_inbox_attention_overdue_seconds > 600 or idem_inbox_unsent_overdue_seconds > 600))) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the inbox's {{ if eq $labels.check_name \"ring\" }}restore and replication{{ else }}{{ $labels.check_name }}{{ end }} check reports {{ if gt $value 1.0 }}an error{{ else }}a warning{{ end }}"
          description: "SELECT * FROM idem_health() WHERE status <> 'ok'; the hint column has the statement to run."
