-- An update must not repeat these; see schema/update/assemble.awk.
GRANT SELECT ON idem_attention TO pg_monitor;
REVOKE ALL ON FUNCTION idem_grant(name, text), idem_reset(), idem_age(interval) FROM PUBLIC;
REVOKE ALL ON FUNCTION idem_use_citus() FROM PUBLIC;
GRANT SELECT ON idem_causes, idem_backlog TO pg_monitor;
GRANT SELECT ON idem_failing_consumers, idem_lines, idem_keyed_letters TO pg_monitor;
GRANT SELECT ON idem_ordering_keys TO pg_monitor;
REVOKE ALL ON FUNCTION idem_setup(text[], name, bool) FROM PUBLIC;
REVOKE ALL ON FUNCTION idem_set_min_retention(interval) FROM PUBLIC;
