ALTER TABLE idem_letter ADD key text COLLATE "C", ADD place int8, ADD held bool;
-- @comment idem_letter

DROP INDEX IF EXISTS idem_letter_next;
-- @create idem_letter_next

-- @include 53_keys.sql

-- @create idem_inbox_private._idem_wakeup
