-- A message that is parked, one that has been processed, and one that its producer has corrected.
BEGIN;
SELECT inbox.idem_fail('order-2', 'billing', 'no address', 'Emma', retry => false);
SELECT inbox.idem_claim('order-1', 'billing');
SELECT inbox.idem_fail('order-3', 'billing', 'no title', '', NULL, 'first', retry => false);
SELECT inbox.idem_fail('order-3', 'billing', 'mismatch', 'Dune', NULL, 'second', retry => false);
COMMIT;
