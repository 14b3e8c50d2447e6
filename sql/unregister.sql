--
-- A consumer goes
--
CREATE EXTENSION idem_inbox;

SELECT idem_register('mail', retention => '1 year');
SELECT idem_claim('m-1', 'mail');
SELECT idem_claim('m-1', 'billing');
CREATE TEMP TABLE gone AS SELECT consumer_id FROM idem_consumer WHERE name = 'mail';

CALL idem_unregister('mail');
SELECT name, retention FROM idem_consumer;
SELECT message_id, consumer FROM idem_inbox;
-- the next one of that name is another: every message is new, the policy the settings'
SELECT idem_claim('m-1', 'mail');
SELECT c.retention, c.consumer_id <> g.consumer_id AS other_number FROM idem_consumer c, gone g WHERE name = 'mail';

-- its number is nobody's while a record is there, wherever the sequence stands
CALL idem_unregister('mail');
ALTER TABLE idem_consumer ALTER consumer_id RESTART;
SELECT idem_claim('m-1', 'shop');
SELECT idem_claim('m-1', 'mail');
SELECT count(*) AS others_number FROM idem_consumer JOIN gone USING (consumer_id);
TRUNCATE idem_record, idem_history_segment, idem_history_block, idem_history_filter, idem_manifest;
ALTER TABLE idem_consumer ALTER consumer_id RESTART;
SELECT idem_claim('m-1', 'stock');
SELECT count(*) AS others_number FROM idem_consumer JOIN gone USING (consumer_id);

-- what is not completed is in its way, unless it is to go, too
SELECT idem_begin('p-1', 'mail', lease => '1 hour');
CALL idem_unregister('mail');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_claim('m-2', 'mail');
CALL idem_unregister('mail', unfinished => true);
SELECT count(*) AS unfinished FROM idem_record WHERE completed_at IS NULL;
SELECT consumer, message_id, action, changed FROM idem_resolution;

-- while it is going, nothing is claimed for it
SELECT idem_register('mail');
UPDATE idem_consumer SET created_at = 'infinity' WHERE name = 'mail';
SELECT idem_claim('m-3', 'mail');
\echo :LAST_ERROR_SQLSTATE
SELECT * FROM idem_claim_many(ARRAY['m-3'], 'mail');
SELECT idem_register('mail', lease => '1 min');
SELECT idem_seen('m-3', 'mail');
-- interrupted, and called again
CALL idem_unregister('mail');
SELECT idem_claim('m-3', 'mail');

CALL idem_unregister('nobody');
\echo :LAST_ERROR_SQLSTATE
BEGIN;
CALL idem_unregister('mail');
\echo :LAST_ERROR_SQLSTATE
ROLLBACK;

DROP TABLE gone;
DROP EXTENSION idem_inbox;
