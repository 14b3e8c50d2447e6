-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.11'" to load this file. \quit

-- make joins the files in update/1.11 into this script; see update/assemble.awk.
