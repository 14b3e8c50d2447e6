-- @include 45_outbox.sql

-- The table's trigger makes running sessions look up the new relations.
DELETE FROM idem_consumer WHERE false;
