-- What 1.6 added: outgoing messages with an ordering key, and their leases.
SELECT idem_grant('app', 'consumer'), idem_grant('operator', 'operator');
SELECT idem_register('c', owner => 'app'), idem_set_schedule('c', '1 day', '1 day', '30 days');

-- Two messages are held behind a parked one.
SELECT idem_enqueue_text('c', 'out', 'a1', ordering_key => 'a');
SELECT idem_enqueue_text('c', 'out', 'a2', ordering_key => 'a');
SELECT idem_unsent_report('c', id, try, 'refused', retry => false) FROM idem_unsent_lease('c');
SELECT idem_enqueue_text('c', 'out', 'a3', ordering_key => 'a');

-- A relay has leased the first of this key, and the second is held.
SELECT idem_enqueue_text('c', 'out', 'b1', ordering_key => 'b');
SELECT idem_enqueue_text('c', 'out', 'b2', ordering_key => 'b');
SELECT idem_unsent_lease('c', lease => '1 hour');
SELECT idem_unsent_lease('c');

-- No relay has seen these.
SELECT idem_enqueue_text('c', 'out', 'c1', ordering_key => 'c');
SELECT idem_enqueue_text('c', 'out', 'c2', ordering_key => 'c');
