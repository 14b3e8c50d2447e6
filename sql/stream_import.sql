--
-- Importing the positions of another store
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
\set VERBOSITY sqlstate

-- creates the consumer and the stream, and only ever moves forward
SELECT idem_import_position('s', 41, 'c');
SELECT idem_import_position('s', 41, 'c'), idem_import_position('s', 7, 'c');
SELECT idem_import_position('s', 50, 'c'), idem_import_position('s', 0, 'other');
SELECT consumer, stream, stream_position FROM idem_streams ORDER BY 1;
SELECT idem_claim_position('s', 50, 'c'), idem_claim_position('s', 51, 'c', after => 50);
SELECT idem_import_position('s', 50, 'c'), idem_position('s', 'c');

-- it is no claim, and rolls back with its transaction
BEGIN;
SELECT idem_import_position('s', 60, 'c');
SELECT idem_complete();
ROLLBACK;
SELECT idem_position('s', 'c');
SET idem_inbox.require_finish = on;
SELECT idem_import_position('t', 1, 'c');
RESET idem_inbox.require_finish;

SELECT idem_import_position(NULL, 1, 'c');
SELECT idem_import_position('', 1, 'c');
SELECT idem_import_position('s', NULL, 'c');
SELECT idem_import_position('s', -1, 'c');
SELECT idem_import_position('s', 1, NULL);
BEGIN READ ONLY;
SELECT idem_import_position('s', 99, 'c');
ROLLBACK;
DROP EXTENSION idem_inbox;
