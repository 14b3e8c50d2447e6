--
-- A delivery cannot commit if an outer savepoint has undone its idem_done()
--
CREATE EXTENSION idem_inbox;

BEGIN;
SELECT idem_deliver('m', 'c', 'body');
SAVEPOINT outer_work;
SAVEPOINT inner_work;
SELECT idem_done();
RELEASE inner_work;
ROLLBACK TO outer_work;
COMMIT;

-- Its next copy is processed.
SELECT idem_deliver('m', 'c', 'body'), idem_done();

DROP EXTENSION idem_inbox;
