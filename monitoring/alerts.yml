# Alert rules over the metrics of queries.yaml.  Each description names what to
# run in psql; see docs/monitoring.md.
groups:
  - name: idem_inbox
    rules:
      - alert: IdemInboxAttention
        expr: max by (server, datname, consumer, reason) (idem_inbox_attention_records) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages of {{ $labels.consumer }} need a person: {{ $labels.reason }}"
          description: "SELECT * FROM idem_attention WHERE consumer = '{{ $labels.consumer }}' ORDER BY since; its column resolve has the call that settles one."

      - alert: IdemInboxMessageFails
        expr: max by (server, datname, consumer) (idem_inbox_failing_times_max) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a message of {{ $labels.consumer }} was rolled back {{ $value }} times"
          description: "SELECT * FROM idem_failing WHERE consumer = '{{ $labels.consumer }}' ORDER BY times DESC; then look for its id in the consumer's log, and dead-letter it."

      - alert: IdemInboxWaits
        expr: sum by (server, datname, consumer) (rate(idem_inbox_consumer_waited_seconds_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "claims of {{ $labels.consumer }} wait for each other, {{ $value | humanize }} at any time"
          description: "A transaction that claimed stays open, or one message is delivered to many at once. See who waits for whom in monitoring/cheatsheet.sql."

      - alert: IdemInboxWaitsLong
        expr: max by (server, datname) (idem_inbox_waiting_longest_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a claim has waited for {{ $value | humanizeDuration }}"
          description: "The transaction that claimed the message stays open. See who waits for whom in monitoring/cheatsheet.sql."

      - alert: IdemInboxNotMaintained
        expr: time() - max by (server, datname) (idem_inbox_maintenance_last_timestamp_seconds) > 10 * max by (server, datname) (idem_inbox_maintenance_interval_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "nobody maintains the inbox: records stay longer than the retention"
          description: "Is idem_inbox in shared_preload_libraries and its launcher in pg_stat_activity? Else let a scheduler call idem_maintain(). SELECT * FROM idem_generation;"

      - alert: IdemInboxRingBlocked
        expr: max by (server, datname, step) (idem_inbox_step_waiting{cause=~"transaction|lock"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "maintenance step {{ $labels.step }} waits for a transaction or a lock"
          description: "Nothing breaks, but the inbox grows. SELECT next_step, waits_for FROM idem_generation; names the session."

      - alert: IdemInboxConsumersUncounted
        expr: max by (server) (idem_inbox_consumer_claimed_total{consumer="(others)"}) > 0
        labels: {severity: info}
        annotations:
          summary: "more consumers than idem_inbox.max_consumers: some are counted as one"
          description: "Raise idem_inbox.max_consumers, some 200 bytes each; it takes a restart."

      # Maintenance has two rules of its own above.
      - alert: IdemInboxUnhealthy
        expr: max by (server, datname, check_name) (idem_inbox_health_status{check_name!="maintenance"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the inbox's {{ $labels.check_name }} check reports {{ if gt $value 1.0 }}an error{{ else }}a warning{{ end }}"
          description: "SELECT * FROM idem_health() WHERE status <> 'ok'; the hint column has the statement to run."
