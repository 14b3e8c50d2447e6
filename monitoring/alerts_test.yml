# promtool test rules: each alert with what makes it fire, and what does not.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # An outage from minute 0 to 30 has its metric from minute 5 on; that of "stock" is over at 8.
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_outage_messages{server="a", datname="d", consumer="mail", entry="letter"}', values: '_x5 500+100x24 stale'}
      - {series: 'idem_inbox_outage_messages{server="a", datname="d", consumer="ledger", entry="unsent"}', values: '_x5 40x24 stale'}
      - {series: 'idem_inbox_outage_messages{server="a", datname="d", consumer="stock", entry="letter"}', values: '_x5 90 50 20 stale'}
    alert_rule_test:
      - {eval_time: 9m, alertname: IdemInboxFailuresGrowing}
      - eval_time: 10m
        alertname: IdemInboxFailuresGrowing
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: mail, entry: letter}
            exp_annotations:
              summary: "1000 messages of mail keep failing to be processed"
              description: "The messages are stored, so the broker's queue may be empty. SELECT * FROM idem_failing_consumers; shows an operator the commonest cause."
          - exp_labels: {severity: warning, server: a, datname: d, consumer: ledger, entry: unsent}
            exp_annotations:
              summary: "40 messages of ledger keep failing to be published"
              description: "The messages are stored, so the broker's queue may be empty. SELECT * FROM idem_failing_consumers; shows an operator the commonest cause."
      - {eval_time: 31m, alertname: IdemInboxFailuresGrowing}

  - interval: 1m
    input_series:
      - {series: 'idem_inbox_attention_records{server="a", datname="d", consumer="mail", reason="lease ran out"}', values: '0x9 2x30'}
      - {series: 'idem_inbox_failing_times_max{server="a", datname="d", consumer="ledger"}', values: '4x19 5x30'}
      - {series: 'idem_inbox_consumer_waited_seconds_total{server="a", datname="d", consumer="ledger"}', values: '0+120x60'}
      - {series: 'idem_inbox_consumer_waited_seconds_total{server="a", datname="d", consumer="mail"}', values: '0+30x60'}
      - {series: 'idem_inbox_waiting_longest_seconds{server="a", datname="d"}', values: '0x4 50 110 170 0x40'}
      - {series: 'idem_inbox_consumer_claimed_total{server="a", datname="d", consumer="(others)"}', values: '0x9 1x30'}
      - {series: 'idem_inbox_consumer_claimed_total{server="a", datname="d", consumer="mail"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 14m, alertname: IdemInboxAttention}
      - eval_time: 16m
        alertname: IdemInboxAttention
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: mail, reason: lease ran out}
            exp_annotations:
              summary: "2 messages of mail need attention: lease ran out"
              description: "SELECT * FROM idem_attention WHERE consumer = 'mail' ORDER BY since; the resolve column has the actions that can settle each entry."
      - {eval_time: 19m, alertname: IdemInboxMessageFails}
      - eval_time: 26m
        alertname: IdemInboxMessageFails
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: ledger}
            exp_annotations:
              summary: "a message of ledger was rolled back 5 times"
              description: "SELECT * FROM idem_failing WHERE consumer = 'ledger' ORDER BY times DESC; then look for its id in the consumer's log, and dead-letter it."
      - {eval_time: 9m, alertname: IdemInboxWaits}
      - eval_time: 20m
        alertname: IdemInboxWaits
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: ledger}
            exp_annotations:
              summary: "claims of ledger wait for each other, 2 at any time"
              description: "A transaction that claimed stays open, or one message is delivered to many at once. See who waits for whom in monitoring/cheatsheet.sql."
      - {eval_time: 6m, alertname: IdemInboxWaitsLong}
      - eval_time: 7m
        alertname: IdemInboxWaitsLong
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d}
            exp_annotations:
              summary: "a claim has waited for 2m 50s"
              description: "The transaction that claimed the message stays open. See who waits for whom in monitoring/cheatsheet.sql."
      - {eval_time: 9m, alertname: IdemInboxConsumersUncounted}
      - eval_time: 11m
        alertname: IdemInboxConsumersUncounted
        exp_alerts:
          - exp_labels: {severity: info, server: a}
            exp_annotations:
              summary: "more consumers than idem_inbox.max_consumers: some are counted as one"
              description: "Raise idem_inbox.max_consumers, which costs about 200 bytes per consumer and needs a restart."

  # a: maintained every minute until minute 60, then no more; b: every hour, on
  # purpose; c: never
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_maintenance_last_timestamp_seconds{server="a", datname="d"}', values: '0+60x60 3600x120'}
      - {series: 'idem_inbox_maintenance_interval_seconds{server="a", datname="d"}', values: '60x180'}
      - {series: 'idem_inbox_maintenance_last_timestamp_seconds{server="b", datname="d"}', values: '0x59 3600x59 7200x59 10800'}
      - {series: 'idem_inbox_maintenance_interval_seconds{server="b", datname="d"}', values: '3600x180'}
      - {series: 'idem_inbox_maintenance_last_timestamp_seconds{server="c", datname="d"}', values: '_x110 0x70'}
      - {series: 'idem_inbox_maintenance_interval_seconds{server="c", datname="d"}', values: '_x110 60x70'}
    alert_rule_test:
      - {eval_time: 130m, alertname: IdemInboxNotMaintained}
      - eval_time: 131m
        alertname: IdemInboxNotMaintained
        exp_alerts:
          - &unmaintained
            exp_labels: {severity: warning, server: a, datname: d}
            exp_annotations: &why
              summary: "maintenance is overdue, so records outlive their retention"
              description: "Preload idem_inbox or schedule idem_maintain(). SELECT * FROM idem_health(); has the details."
      - eval_time: 175m
        alertname: IdemInboxNotMaintained
        exp_alerts:
          - *unmaintained
          - exp_labels: {severity: warning, server: c, datname: d}
            exp_annotations: *why

  # age and the next maintenance run are no reason to worry
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_step_waiting{server="a", datname="d", step="expire", cause="age"}', values: '1x120'}
      - {series: 'idem_inbox_step_waiting{server="a", datname="d", step="pack", cause="maintenance"}', values: '1x120'}
      - {series: 'idem_inbox_step_waiting{server="a", datname="d", step="vacuum", cause="lock"}', values: '_x29 1x30 _x60'}
      - {series: 'idem_inbox_step_waiting{server="a", datname="d", step="vacuum", cause="transaction"}', values: '_x60 1x60'}
    alert_rule_test:
      - {eval_time: 85m, alertname: IdemInboxRingBlocked}
      - eval_time: 95m
        alertname: IdemInboxRingBlocked
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, step: vacuum}
            exp_annotations:
              summary: "maintenance step vacuum is blocked by a transaction, a standby, a replication slot or a lock"
              description: "Claims go on, but the inbox grows. SELECT next_step, waits_for FROM idem_generation; names the blocker."

  # a lasting finding alerts; a brief one, or late maintenance, does not
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_health_status{server="a", datname="d", check_name="indexes"}', values: '2x10 0x10'}
      - {series: 'idem_inbox_health_status{server="a", datname="d", check_name="casts"}', values: '1x10 0x10'}
      - {series: 'idem_inbox_health_status{server="a", datname="d", check_name="ring"}', values: '0x4 1x2 0x13'}
      - {series: 'idem_inbox_health_status{server="a", datname="d", check_name="maintenance"}', values: '1x21'}
    alert_rule_test:
      - {eval_time: 4m, alertname: IdemInboxUnhealthy}
      - eval_time: 6m
        alertname: IdemInboxUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, check_name: indexes}
            exp_annotations:
              summary: "the inbox's indexes check reports an error"
              description: &health "SELECT * FROM idem_health() WHERE status <> 'ok'; the hint column has the statement to run."
          - exp_labels: {severity: warning, server: a, datname: d, check_name: casts}
            exp_annotations:
              summary: "the inbox's casts check reports a warning"
              description: *health
      - {eval_time: 12m, alertname: IdemInboxUnhealthy}

  # the retries check alerts, except for a warning that another alert explains
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_health_status{server="a", datname="refused", check_name="retries"}', values: '2x10'}
      - {series: 'idem_inbox_attention_overdue_seconds{server="a", datname="refused", consumer="mail"}', values: '900x10'}
      - {series: 'idem_inbox_health_status{server="a", datname="stuck_key", check_name="retries"}', values: '1x10'}
      - {series: 'idem_inbox_health_status{server="a", datname="stalled", check_name="retries"}', values: '1x10'}
      - {series: 'idem_inbox_attention_overdue_seconds{server="a", datname="stalled", consumer="mail"}', values: '900x10'}
      - {series: 'idem_inbox_health_status{server="a", datname="no_relay", check_name="retries"}', values: '1x10'}
      - {series: 'idem_inbox_unsent_overdue_seconds{server="a", datname="no_relay", consumer="web"}', values: '900x10'}
    alert_rule_test:
      - eval_time: 6m
        alertname: IdemInboxUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: refused, check_name: retries}
            exp_annotations:
              summary: "the inbox's retries check reports an error"
              description: *health
          - exp_labels: {severity: warning, server: a, datname: stuck_key, check_name: retries}
            exp_annotations:
              summary: "the inbox's retries check reports a warning"
              description: *health

  # letters that are being retried alert only if nobody takes them; unsent messages always do
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_attention_records{server="a", datname="d", consumer="mail", reason="given up"}', values: '3x30'}
      - {series: 'idem_inbox_attention_retrying{server="a", datname="d", consumer="mail", reason="given up"}', values: '3x30'}
      - {series: 'idem_inbox_attention_overdue_seconds{server="a", datname="d", consumer="mail", reason="given up"}', values: '0+60x30'}
      - {series: 'idem_inbox_attention_records{server="a", datname="d", consumer="mail", reason="unsent"}', values: '2x30'}
      - {series: 'idem_inbox_attention_retrying{server="a", datname="d", consumer="mail", reason="unsent"}', values: '2x30'}
    alert_rule_test:
      - eval_time: 10m
        alertname: IdemInboxAttention
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: mail, reason: unsent}
            exp_annotations:
              summary: "2 messages of mail need attention: unsent"
              description: "SELECT * FROM idem_attention WHERE consumer = 'mail' ORDER BY since; the resolve column has the actions that can settle each entry."
      - {eval_time: 15m, alertname: IdemInboxRetriesStalled}
      - eval_time: 16m
        alertname: IdemInboxRetriesStalled
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: mail, reason: given up}
            exp_annotations:
              summary: "a retry of mail has been due for 16m 0s: given up"
              description: "Check that the application runs its retry loop, and whatever sends its outgoing messages. SELECT * FROM idem_attention WHERE state = 'retrying';"

  # An effect is repeated until its window ends or it is parked at minute 30. No runner tries that of "shop".
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_attention_records{server="a", datname="d", consumer="mail", reason="lease ran out"}', values: '1x40'}
      - {series: 'idem_inbox_attention_retrying{server="a", datname="d", consumer="mail", reason="lease ran out"}', values: '1x29 0x10'}
      - {series: 'idem_inbox_attention_overdue_seconds{server="a", datname="d", consumer="mail", reason="lease ran out"}', values: '0x40'}
      - {series: 'idem_inbox_attention_records{server="a", datname="d", consumer="shop", reason="lease ran out"}', values: '1x40'}
      - {series: 'idem_inbox_attention_retrying{server="a", datname="d", consumer="shop", reason="lease ran out"}', values: '1x40'}
      - {series: 'idem_inbox_attention_overdue_seconds{server="a", datname="d", consumer="shop", reason="lease ran out"}', values: '0+60x40'}
    alert_rule_test:
      - {eval_time: 29m, alertname: IdemInboxAttention}
      - eval_time: 36m
        alertname: IdemInboxAttention
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: mail, reason: lease ran out}
            exp_annotations:
              summary: "1 messages of mail need attention: lease ran out"
              description: "SELECT * FROM idem_attention WHERE consumer = 'mail' ORDER BY since; the resolve column has the actions that can settle each entry."
      - eval_time: 16m
        alertname: IdemInboxRetriesStalled
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: shop, reason: lease ran out}
            exp_annotations:
              summary: "a retry of shop has been due for 16m 0s: lease ran out"
              description: "Check that the application runs its retry loop, and whatever sends its outgoing messages. SELECT * FROM idem_attention WHERE state = 'retrying';"

  # a: has a backlog; b: is blocked, which has its own alert
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_maintenance_overdue_seconds{server="a", datname="d"}', values: '0+60x80'}
      - {series: 'idem_inbox_maintenance_interval_seconds{server="a", datname="d"}', values: '60x80'}
      - {series: 'idem_inbox_maintenance_overdue_seconds{server="b", datname="d"}', values: '0+60x80'}
      - {series: 'idem_inbox_maintenance_interval_seconds{server="b", datname="d"}', values: '60x80'}
      - {series: 'idem_inbox_step_waiting{server="b", datname="d", step="vacuum", cause="transaction"}', values: '1x80'}
    alert_rule_test:
      - {eval_time: 70m, alertname: IdemInboxBehind}
      - eval_time: 71m
        alertname: IdemInboxBehind
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d}
            exp_annotations:
              summary: "maintenance has had a backlog for 1h 11m 0s"
              description: "Have the scheduled job repeat idem_maintain() until nothing is due, or raise maintenance_work_mem."

  # billing: falls behind; mail: always has a line, but a short one
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_held_oldest_seconds{server="a", datname="d", consumer="billing"}', values: '0+60x30'}
      - {series: 'idem_inbox_held_oldest_seconds{server="a", datname="d", consumer="mail"}', values: '30x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: IdemInboxHeldLong}
      - eval_time: 21m
        alertname: IdemInboxHeldLong
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: billing}
            exp_annotations:
              summary: "a message of billing has been held for 21m 0s"
              description: "The first letter of its key keeps failing, or the line grows faster than it drains. SELECT * FROM idem_lines WHERE consumer = 'billing' ORDER BY since;"

  # web: has no relay; mail: always has a backlog, but a short one
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_unsent_overdue_seconds{server="a", datname="d", consumer="web"}', values: '0+60x30'}
      - {series: 'idem_inbox_unsent_overdue_seconds{server="a", datname="d", consumer="mail"}', values: '300x30'}
    alert_rule_test:
      - {eval_time: 15m, alertname: IdemInboxOutboxStalled}
      - eval_time: 16m
        alertname: IdemInboxOutboxStalled
        exp_alerts:
          - exp_labels: {severity: warning, server: a, datname: d, consumer: web}
            exp_annotations:
              summary: "an outgoing message of web has been due for 16m 0s"
              description: "Nothing takes it, or what does is that far behind. Only a runner or relay performs effects. SELECT consumer, unsent, unsent_due_at FROM idem_backlog;"

  # Each exporter calls its server 127.0.0.1. a: is healthy; b: is not maintained; c: neither, and portable
  - interval: 1m
    input_series:
      - {series: 'idem_inbox_maintenance_last_timestamp_seconds{instance="a", server="s", datname="d"}', values: '0+60x80'}
      - {series: 'idem_inbox_maintenance_interval_seconds{instance="a", server="s", datname="d"}', values: '60x80'}
      - {series: 'idem_inbox_health_status{instance="a", server="s", datname="d", check_name="maintenance"}', values: '0x80'}
      - {series: 'idem_inbox_maintenance_last_timestamp_seconds{instance="b", server="s", datname="d"}', values: '0x80'}
      - {series: 'idem_inbox_maintenance_interval_seconds{instance="b", server="s", datname="d"}', values: '60x80'}
      - {series: 'idem_inbox_health_status{instance="b", server="s", datname="d", check_name="maintenance"}', values: '1x80'}
      - {series: 'idem_inbox_health_status{instance="c", server="s", datname="d", check_name="maintenance"}', values: '1x80'}
    alert_rule_test:
      - eval_time: 75m
        alertname: IdemInboxNotMaintained
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, server: s, datname: d}
            exp_annotations: *why
          - exp_labels: {severity: warning, instance: c, server: s, datname: d}
            exp_annotations: *why
