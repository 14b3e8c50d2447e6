-- idem_claim_strict(): claimed, or an error that stops what was sent with it.
CREATE EXTENSION idem_inbox;
CREATE TABLE stock (title text PRIMARY KEY, reserved int NOT NULL);
INSERT INTO stock VALUES ('Dune', 0);

-- one simple query of many statements is one transaction
SELECT idem_claim_strict('m-1', 'orders') \; UPDATE stock SET reserved = reserved + 1;
SELECT idem_claim_strict('m-1', 'orders') \; UPDATE stock SET reserved = reserved + 1;
SELECT * FROM stock;

-- as uuid and as a number; a duplicate in a transaction rolls all back
BEGIN;
SELECT idem_claim_strict('0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11'::uuid, 'orders');
SELECT idem_claim_strict(42, 'orders');
SELECT idem_claim_strict('m-1', 'orders');
COMMIT;
SELECT idem_seen(42, 'orders');

-- A message that only this transaction has claimed is no duplicate: nobody may
-- acknowledge what the error rolls back. That is so whatever has called twice.
SELECT idem_claim_strict(42, 'orders') \; SELECT idem_claim_strict('42', 'orders');
\echo :SQLSTATE
SELECT idem_claim_strict(42, 'orders', '\x01') \; SELECT idem_claim_strict(42, 'orders', '\x02');
UPDATE stock SET reserved = reserved + 1 FROM generate_series(1, 2) WHERE idem_claim_strict(42, 'orders') = 'claimed';
SELECT idem_begin(42, 'orders') IS NOT NULL AS begun;
SELECT idem_complete(42, 'orders') \; SELECT idem_claim_strict(42, 'orders');
\echo :SQLSTATE
SELECT state FROM idem_status(42, 'orders');
-- after a savepoint it is claimed anew
BEGIN;
SAVEPOINT s;
SELECT idem_claim_strict(43, 'orders');
ROLLBACK TO s;
SELECT idem_claim_strict(43, 'orders');
ROLLBACK;

-- each outcome has its SQLSTATE, and fields for programs
SELECT idem_claim('m-2', 'orders', '\x01');
SELECT idem_begin('m-3', 'orders', lease => '1 hour') IS NOT NULL AS begun;
SELECT idem_begin('m-4', 'orders', lease => '0') IS NOT NULL AS begun;
CREATE FUNCTION answer(message_id text, fingerprint bytea DEFAULT NULL) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
	text text; detail text; hint text; schema text; table_name text;
BEGIN
	RETURN idem_claim_strict(message_id, 'orders', fingerprint, '0');
EXCEPTION WHEN SQLSTATE 'ID001' OR SQLSTATE 'ID002' OR SQLSTATE 'ID003' OR SQLSTATE 'ID004' OR SQLSTATE 'ID005' THEN
	GET STACKED DIAGNOSTICS text = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL,
		hint = PG_EXCEPTION_HINT, schema = SCHEMA_NAME, table_name = TABLE_NAME;
	RETURN concat_ws(' | ', sqlstate, text, detail, hint, schema, table_name);
END $$;
BEGIN;
SELECT answer('m-1');
SELECT answer('m-3');
SELECT answer('m-4');
SELECT answer('m-2', '\x02');
SELECT pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
SELECT answer('m-2', '\x01');
SELECT answer('m-5');
COMMIT;
SELECT count(*) FROM idem_quarantine;
SELECT count(*) FROM idem_attention WHERE reason = 'mismatch';

-- the guards judge it as any claim
SET idem_inbox.require_finish = on;
SELECT idem_claim_strict('m-6', 'orders');
SELECT idem_claim_strict('m-7', 'orders') \; UPDATE stock SET reserved = reserved + 1;
SELECT idem_claim_strict('m-7', 'orders') \; UPDATE stock SET reserved = reserved + 1 \; SELECT idem_finish();
SELECT * FROM stock;

DROP FUNCTION answer;
DROP TABLE stock;
DROP EXTENSION idem_inbox;
