--
-- Outcomes must not outlive the transaction or savepoint that claimed them
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SELECT idem_register('c');
CREATE TABLE staged AS SELECT generate_series(1, 20) AS id;
CREATE TABLE done (id int);
CREATE VIEW totals AS
	SELECT (SELECT count(*) FROM idem_inbox) + (SELECT count(*) FROM idem_streams) AS stored, count(*) AS done FROM done;

CREATE PROCEDURE drain(query text, rolls_back bool DEFAULT false) LANGUAGE plpgsql AS $$
DECLARE
	r record;
BEGIN
	FOR r IN EXECUTE query LOOP
		IF rolls_back THEN ROLLBACK; ELSE COMMIT; END IF;
	END LOOP;
END
$$;
CALL drain($$SELECT idem_claim(id, 'c') FROM staged$$);
CALL drain($$SELECT idem_claim(id, 'c') FROM staged$$, rolls_back => true);
CALL drain($$SELECT id FROM staged WHERE idem_claim_strict(id, 'c') = 'claimed'$$);
CALL drain($$SELECT * FROM idem_claim_many('{1,2}'::int[], 'c')$$);
CALL drain($$SELECT idem_claim_many('{1,2}'::int[], 'c')$$);
CALL drain($$SELECT idem_claim_position('s', id, 'c', after => -1) FROM staged$$);
CALL drain($$SELECT * FROM idem_claim_positions('s', '{1,2}', 'c', after => -1)$$);
DECLARE held CURSOR WITH HOLD FOR SELECT idem_claim(id, 'c') FROM staged;
TABLE totals;

-- Allowed: no row is left, each row has done its work, or attempts are meant to commit first.
CREATE FUNCTION handle(id int) RETURNS void LANGUAGE sql
AS $$ INSERT INTO done SELECT id WHERE idem_claim(id, 'c') = 'claimed' $$;
CALL drain($$SELECT idem_claim(id, 'c') FROM staged LIMIT 1$$);
CALL drain($$SELECT handle(id) FROM staged$$);
CALL drain($$SELECT idem_begin(-id, 'c') FROM staged$$);
CALL drain($$SELECT * FROM idem_takeover_next('c', 20)$$);
TABLE totals;

-- FETCH in an exception block, where message 1 fails
CREATE FUNCTION consume(query text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	rows refcursor;
	id int;
BEGIN
	PERFORM idem_reset();
	DELETE FROM done;
	OPEN rows FOR EXECUTE query;
	LOOP
		BEGIN
			FETCH rows INTO id;
			EXIT WHEN NOT FOUND;
			INSERT INTO done VALUES (id + 0 / (id - 1));
		EXCEPTION WHEN division_by_zero THEN
			NULL;
		END;
	END LOOP;
END
$$;
SELECT consume($$SELECT message_id FROM idem_claim_many('{1,2,3}'::int[], 'c')$$);
SELECT consume($$SELECT message_id FROM staged, idem_claim_many(ARRAY[id, id + 20], 'c')$$);
-- Claiming row by row undoes only the message that failed.
SELECT consume($$SELECT id FROM staged WHERE idem_claim(id, 'c') = 'claimed'$$);
TABLE totals;

-- A cursor that is not read again is harmless.
BEGIN;
DECLARE batch CURSOR FOR SELECT * FROM idem_claim_many('{x,y}'::text[], 'c');
SAVEPOINT s;
FETCH batch;
ROLLBACK TO s;
COMMIT;

DROP VIEW totals;
DROP TABLE staged, done;
DROP ROUTINE drain, handle, consume;
DROP EXTENSION idem_inbox;
