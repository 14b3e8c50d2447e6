# A claim in the statement that does the work, whose row somebody else changes
# meanwhile: PostgreSQL then looks again at the row's new version.

setup
{
	CALL test.empty_inbox();
	CREATE TABLE stock (title text, reserved int);
	INSERT INTO stock VALUES ('Dune', 0);
}

teardown
{
	DROP TABLE stock;
}

session other
setup					{ BEGIN; }
step change				{ UPDATE stock SET reserved = reserved + 10; }
step commit				{ COMMIT; }

session consumer
step update
{
	UPDATE stock SET reserved = reserved + 1
	WHERE title = 'Dune' AND (SELECT idem_claim('m-1', 'orders')) = 'claimed';
}
step merge
{
	MERGE INTO stock s
	USING (SELECT 'Dune' AS title WHERE (SELECT idem_claim('m-1', 'orders')) = 'claimed') n ON s.title = n.title
	WHEN MATCHED THEN UPDATE SET reserved = reserved + 1;
}
step update_in_with
{
	WITH work AS (
		UPDATE stock SET reserved = reserved + 1
		WHERE title = 'Dune' AND (SELECT idem_claim('m-1', 'orders')) = 'claimed' RETURNING *)
	SELECT count(*) AS worked FROM work;
}
step strict_in_with
{
	WITH work AS (
		UPDATE stock SET reserved = reserved + 1
		WHERE title = 'Dune' AND (SELECT idem_claim_strict('m-1', 'orders')) = 'claimed' RETURNING *)
	SELECT count(*) AS worked FROM work;
}
step lock_in_with
{
	WITH work AS MATERIALIZED (
		SELECT title FROM stock
		WHERE title = 'Dune' AND (SELECT idem_claim_strict('m-1', 'orders')) = 'claimed' FOR UPDATE)
	UPDATE stock SET reserved = reserved + 1 FROM work WHERE stock.title = work.title;
}
step result				{ SELECT reserved, idem_seen('m-1', 'orders') FROM stock; }

permutation change update commit result
permutation change merge commit result
# within WITH it claims again, and does not do the work
permutation change update_in_with commit result
# which is an error here, on which nobody acknowledges
permutation change strict_in_with commit result strict_in_with result
permutation change lock_in_with commit result
