-- An update must not repeat this; see update/assemble.awk.
GRANT SELECT ON idem_attention TO pg_monitor;
