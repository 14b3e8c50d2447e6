/* idem_inbox--1.0--1.1.sql */

-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION idem_inbox UPDATE TO '1.1'" to load this file. \quit

-- make joins the files in update/1.1 into this script.  A new installation
-- runs idem_inbox--1.0.sql and then this.

