-- A line of two messages, the first of which has failed.
BEGIN;
SELECT inbox.idem_fail('m-1', 'billing', 'timeout', 'active');
SELECT inbox.idem_set_key('m-1', 'billing', 'subscription-42');
SELECT inbox.idem_receive('m-2', 'billing', 'canceled');
SELECT inbox.idem_set_key('m-2', 'billing', 'subscription-42');
COMMIT;
