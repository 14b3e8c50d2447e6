-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '@sql_version@'" to load this file. \quit

-- make joins the files in schema/update/@sql_version@ into this script; see schema/update/assemble.awk.
