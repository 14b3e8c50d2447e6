-- idem_inbox, portable edition: the consumer's interface in SQL and PL/pgSQL,
-- for PostgreSQL 15 and later.  See docs/start/portable.md.
--
-- Copyright (c) 2026, idem_inbox contributors.  Released under the PostgreSQL License.
--
-- This file is one statement.  It installs into the schema that the parameter
-- idem.schema names, by default the current one, or updates an installation
-- there, keeping data and grants.  It has three parts: the tables, the functions
-- and views, and the installer, which fills in the placeholders of the first two
-- and runs them.
--
-- Functions named idem_* are the interface.  Those that use the tables are
-- SECURITY DEFINER and check who owns the consumer.  Functions named _idem_*
-- are private, and run with their caller's privileges and search_path.
--
-- Two rules hold throughout.  A call within the schema has exactly the declared
-- argument types, and never goes to a polymorphic function, so that no overload
-- can take it.  And the file has nothing that migration runners take for a
-- parameter or an escape: no question mark, no backslash, and no colon or
-- dollar sign before a name or number.  So in part 2, @bs@ stands for a backslash
-- and @qm@ for a question mark; the source files have the real characters.
--
-- "make portable" joins this file from schema/; edit the files there.

DO $install$
DECLARE
file_version CONSTANT pg_catalog.text := '3.1.0';
