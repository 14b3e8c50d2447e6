-- Fills an inbox with what byte order, word size or the sign of char could change.
SET client_min_messages = error;
CREATE EXTENSION idem_inbox;
SET idem_inbox.max_result = '1MB';

CREATE TABLE sent AS
	SELECT n,
		   CASE n % 5
			   WHEN 0 THEN md5(n::text)::uuid::text
			   WHEN 1 THEN (n * 4294967311)::text
			   WHEN 2 THEN 'é日😀' || n
			   WHEN 3 THEN repeat('x', n % 1000) || n
			   ELSE 'order-' || n
		   END AS id,
		   jsonb_build_object('é', n / 7.0, 'zz', 'ü' || n, 'a', ARRAY[n, -n]) AS body
	FROM generate_series(1, 5000) n;

-- Results, of which one is compressed, and times that lie far apart.
SELECT idem_begin(id, 'results'), idem_complete(id, 'results', body) FROM sent WHERE n <= 100;
SELECT idem_begin('large', 'results'),
	   idem_complete('large', 'results', (SELECT jsonb_agg(body) FROM sent));
SELECT idem_import(id, 'imported', now() - n * n * interval '1 day 0.000001 s', '\x00')
FROM sent WHERE n <= 100;

-- Several segments of the history.  The last tenth stays in the table.
SELECT format($$SELECT idem_claim(id, 'bulk', idem_fingerprint(body)) FROM sent
				WHERE (n - 1) / 500 = %s$$, part),
	   CASE WHEN part < 9 THEN 'CALL test.pack()' END,
	   CASE WHEN part < 9 THEN $$CALL test.maintain('2 hours')$$ END
FROM generate_series(0, 9) part \gexec

SELECT idem_claim_position('é', 5000000000, 'stream', after => -1);
