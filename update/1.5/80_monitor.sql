GRANT SELECT ON idem_failing_consumers TO pg_monitor;
