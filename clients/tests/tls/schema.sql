CREATE ROLE with_certificate LOGIN SUPERUSER;
CREATE ROLE with_password LOGIN SUPERUSER PASSWORD 'secret';

CREATE FUNCTION transport() RETURNS text
RETURN (SELECT CASE WHEN ssl THEN 'encrypted' ELSE 'plain' END
		FROM pg_stat_ssl WHERE pid = pg_backend_pid());

-- The examples' table, which here also notes how the consumer was connected.
CREATE TABLE reservation (
	consumer  text,
	order_id  int,
	title	  text,
	copies	  int,
	transport text DEFAULT transport()
);
