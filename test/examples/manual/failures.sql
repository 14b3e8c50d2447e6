-- A message that is parked, and one that has been processed.
BEGIN;
SELECT inbox.idem_fail('order-2', 'billing', 'no address', 'Emma', retry => false);
SELECT inbox.idem_claim('order-1', 'billing');
COMMIT;
