-- Adds random records of every kind to the inbox in search_path, in four rounds.  The first three are packed.
-- It needs version 1.2 or later.  The psql variables are:
--	seed		a positive integer
--	alphabet	the characters of text ids and results
SET client_min_messages = error;
SET idem_inbox.max_result = '1MB';
SELECT setseed(1.0 / :seed), set_config('test.alphabet', :'alphabet', false);

CREATE FUNCTION pg_temp.below(n int) RETURNS int LANGUAGE sql AS 'SELECT floor(random() * n)::int';

CREATE FUNCTION pg_temp.letters(n int) RETURNS text LANGUAGE sql AS $$
	SELECT coalesce(string_agg(alphabet[1 + pg_temp.below(cardinality(alphabet))], ''), '')
	FROM string_to_array(current_setting('test.alphabet'), ' ') alphabet, generate_series(1, n)
$$;

CREATE FUNCTION pg_temp.new_id() RETURNS text LANGUAGE sql AS $$
	SELECT CASE pg_temp.below(8)
		WHEN 0 THEN ('0192f0c17b1e' || left(md5(random()::text), 20))::uuid::text		-- shares its first bytes
		WHEN 1 THEN upper(md5(random()::text)::uuid::text)								-- is stored as text
		WHEN 2 THEN pg_temp.below(2000000000)::text
		WHEN 3 THEN 'order/' || pg_temp.letters(pg_temp.below(12))
		WHEN 4 THEN pg_temp.letters(1 + pg_temp.below(3))
		WHEN 5 THEN CASE pg_temp.below(9) WHEN 0 THEN rpad(md5(random()::text), 1024, 'x')
										  ELSE repeat('long', 40) || pg_temp.letters(20) END
		ELSE md5(random()::text)::uuid::text END
$$;

CREATE FUNCTION pg_temp.new_fingerprint() RETURNS bytea LANGUAGE sql AS $$
	SELECT CASE WHEN random() < 0.4 THEN substr(sha512(float8send(random())), 1, 1 + pg_temp.below(64)) END
$$;

CREATE FUNCTION pg_temp.new_result() RETURNS jsonb LANGUAGE sql AS $$
	SELECT CASE pg_temp.below(6)
		WHEN 0 THEN (ARRAY['null', 'true', '1.50', '""', '{}'])[1 + pg_temp.below(5)]::jsonb
		WHEN 1 THEN to_jsonb(repeat(pg_temp.letters(1 + pg_temp.below(5)), pg_temp.below(400)))		-- overlapping matches
		WHEN 2 THEN to_jsonb(encode(sha512(float8send(random())), 'base64'))						-- incompressible
		ELSE jsonb_build_object('status', 'paid', 'amount', pg_temp.below(9999), 'note', pg_temp.letters(pg_temp.below(60))) END
$$;

-- Does one thing to a message, which may be known already.
CREATE FUNCTION pg_temp.act(id text, consumer text, with_results bool) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	action int := pg_temp.below(20);
	begun record;
BEGIN
	IF action = 0 THEN
		PERFORM idem_forget(id, consumer);
	ELSIF action = 1 THEN
		PERFORM idem_dead(id, consumer, 'unreadable')
		WHERE NOT EXISTS (SELECT FROM idem_status(id, consumer) WHERE state IN ('in_progress', 'needs_reconciliation'));
	ELSIF action = 2 AND EXISTS (SELECT FROM pg_proc WHERE proname = 'idem_receive') THEN
		-- A message that has had a two-phase attempt cannot be stored.
		PERFORM idem_receive(id, consumer, body => 'x')
		WHERE NOT EXISTS (SELECT FROM idem_inbox i WHERE i.message_id = id AND i.attempt IS NOT NULL);
	ELSIF action < 5 THEN
		-- Up to 3,000 years ago, so that the differences between times have every length.
		PERFORM idem_import(id, consumer, now() - 10 ^ (17 * random()) * interval '1 us' - pg_temp.below(1000) * interval '1 us');
	ELSIF action < 10 OR with_results THEN
		SELECT * INTO begun FROM idem_begin(id, consumer, pg_temp.new_fingerprint(), lease => '1 day');
		IF begun.outcome = 'claimed' AND action % 5 = 0 THEN
			PERFORM idem_abandon(id, consumer, attempt => begun.attempt);
		ELSIF begun.outcome = 'claimed' AND action <> 6 THEN
			PERFORM idem_complete(id, consumer, pg_temp.new_result(), begun.attempt);
		END IF;
	ELSE
		PERFORM idem_claim(id, consumer, pg_temp.new_fingerprint());
	END IF;
END $$;

-- A round with results gets compressed runs.  The known ids get rows that hide their packed records.
CREATE FUNCTION pg_temp.deliver(with_results bool) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	consumers text[] := ARRAY['billing', 'renewing', 'leaving', 'far'];
	known record;
BEGIN
	FOR known IN SELECT message_id::text COLLATE "C", consumer FROM idem_inbox WHERE state IN ('completed', 'abandoned') ORDER BY 1, 2 LOOP
		IF random() < 0.2 THEN
			PERFORM pg_temp.act(known.message_id, known.consumer, with_results);
		END IF;
	END LOOP;
	FOR i IN 1..400 LOOP
		PERFORM pg_temp.act(pg_temp.new_id(), consumers[1 + pg_temp.below(4)], with_results);
	END LOOP;
END $$;

SELECT idem_register('billing'), idem_register('renewing', '60 days', '9 s', renew => true), idem_register('leaving');
-- This consumer's id takes three bytes.
SELECT setval('idem_consumer_consumer_id_seq', max(consumer_id) + 20000) FROM idem_consumer;
SELECT idem_register('far');

SELECT pg_temp.deliver(false);
SELECT idem_pack();
SELECT pg_temp.deliver(true);
-- Its block is larger than a page, and its matches reach far back.
SELECT idem_claim('large' || :seed, 'billing'),
	   idem_complete('large' || :seed, 'billing', (SELECT jsonb_agg(md5(pg_temp.below(150)::text)) FROM generate_series(1, 3000)));
SELECT idem_pack();
SELECT pg_temp.deliver(false);
SELECT idem_pack();
SELECT pg_temp.deliver(false);
SELECT idem_claim_position('partition-' || :seed, 41, 'billing', after => -1);
SELECT idem_claim('sender' || :seed, 'billing'), idem_send('mail', 'x');
CALL idem_unregister('leaving', unfinished => true);
