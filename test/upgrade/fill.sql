-- Adds records of every kind to an inbox of any release.  Run it
-- once per generation, with a different value for :round.
SELECT idem_register('ledger', retention => '90 days', lease => '7 min', owner => 'app');
SELECT idem_register('mailer', owner => 'app');

SELECT idem_claim(id, consumer, 'content')
FROM generate_series(1, 50) n,
	 unnest(ARRAY[md5(:'round' || n)::uuid::text, :'round' || E' "it''s"\t' || n]) id,
	 unnest(ARRAY['ledger', 'mailer']) consumer;

SELECT idem_begin(:'round' || '-running', 'ledger', lease => '100 years');
SELECT idem_begin(:'round' || '-stalled', 'ledger', lease => '0');
SELECT idem_takeover(:'round' || '-stalled', 'ledger', '0');
SELECT idem_begin(:'round' || '-paid', 'ledger', 'content');
SELECT idem_complete(:'round' || '-paid', 'ledger', '{"charge": 1}', 1);
SELECT idem_claim(:'round' || '-paid', 'ledger', 'different');
SELECT to_regproc('idem_settle') IS NOT NULL AS has_settle \gset
\if :has_settle
SELECT idem_settle(message_id, consumer, entry, 'dismiss') FROM idem_attention WHERE message_id = :'round' || '-paid';
\else
SELECT idem_resolve(:'round' || '-paid', 'ledger', 'dismiss');
\endif
SELECT idem_claim(:'round' || '-paid', 'ledger', 'different again');
