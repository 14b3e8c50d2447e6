-- The work's table, and 300,000 records in each inbox.
SET client_min_messages = warning;

CREATE TABLE stock_item (id int PRIMARY KEY, reserved bigint NOT NULL DEFAULT 0)
	WITH (fillfactor = 50);
INSERT INTO stock_item SELECT i FROM generate_series(1, 10000) i;

INSERT INTO plain_inbox SELECT (random() * 1e15)::bigint::text, 'inventory.reserve-stock'
FROM generate_series(1, 300000) ON CONFLICT DO NOTHING;

SELECT count(*) FROM (SELECT idem_claim(message_id, consumer) FROM plain_inbox) c;
VACUUM ANALYZE;
