--
-- Packed records whose keys have the same hash
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on

-- idem_mix() of history/format.c, which is part of the stored format.
CREATE FUNCTION mix_round(word bigint, shift int, factor bit(64)) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	half CONSTANT numeric := 9223372036854775808;
	product numeric := (word # (word::bit(64) >> shift)::bigint)::numeric * factor::bigint;
BEGIN
	RETURN (product % (2 * half) + 3 * half) % (2 * half) - half;
END
$$;
CREATE FUNCTION mix(word bigint) RETURNS bigint
RETURN mix_round(mix_round(mix_round(word, 30, x'bf58476d1ce4e5b9'), 27, x'94d049bb133111eb'), 31, 1::bit(64));

-- For consumer 1, the second word of each 17-byte key cancels the hash of the first.
-- There are more of them than a run normally holds.
CREATE TABLE colliding AS
	SELECT n, (lpad(to_hex(n), 14, '0') || lpad(to_hex(mix(mix(1::bigint << 32 | 17) # n)), 16, '0') || '00')::uuid AS id
	FROM generate_series(1, 100) n;
SELECT idem_claim(id, 'c'), count(*) FROM colliding WHERE n <> 50 GROUP BY 1;
SELECT consumer_id FROM idem_consumer;
SELECT idem_pack();
SELECT n FROM colliding WHERE idem_claim(id, 'c') <> 'duplicate';

-- Removing one of them leaves the others.
SELECT idem_forget(id, 'c') FROM colliding WHERE n = 70;
SELECT idem_pack();
SELECT n FROM colliding WHERE idem_claim(id, 'c') <> 'duplicate';
SELECT * FROM idem_check();

DROP TABLE colliding;
DROP FUNCTION mix, mix_round;
DROP EXTENSION idem_inbox;
