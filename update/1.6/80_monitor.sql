GRANT SELECT ON idem_ordering_keys TO pg_monitor;
