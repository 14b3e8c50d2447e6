GRANT SELECT ON idem_failing_consumers, idem_lines, idem_keyed_letters TO pg_monitor;
