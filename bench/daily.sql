-- An inbox of daily partitions, on the simulated clock of inbox.sql.  Its primary key must contain the
-- day, so the key alone stops a copy only if every copy of a message gets the same day.
SET client_min_messages = error;
DROP TABLE IF EXISTS daily_inbox;
CREATE TABLE daily_inbox (id uuid, day date, consumer smallint, PRIMARY KEY (id, consumer, day))
	PARTITION BY RANGE (day);

CREATE OR REPLACE FUNCTION day_of(i bigint) RETURNS date LANGUAGE sql IMMUTABLE
	RETURN date '2025-12-01' + ((i - 1) * 14 / :rows)::int;
CREATE OR REPLACE FUNCTION partition_of(day date) RETURNS text LANGUAGE sql STABLE
	RETURN 'daily_inbox_' || to_char(day, 'YYYYMMDD');

-- For a message that does not tell its day.  The probe needs a snapshot from after the lock, hence the
-- two statements and READ COMMITTED.  It includes tomorrow, where a younger transaction may have written.
-- The settings keep the server from planning each call, and from scanning a partition that began empty.
CREATE OR REPLACE FUNCTION lock_and_probe(message uuid, today date, claimant smallint) RETURNS bool
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
	IF current_setting('transaction_isolation') <> 'read committed' THEN
		RAISE 'lock_and_probe() needs READ COMMITTED';
	END IF;
	PERFORM pg_advisory_xact_lock(uuid_hash_extended(message, claimant));
	INSERT INTO daily_inbox SELECT message, today, claimant
	WHERE NOT EXISTS (SELECT FROM daily_inbox WHERE id = message AND consumer = claimant);
	RETURN FOUND;
END
$$;

-- Leaves the partitions from 14 days ago to tomorrow.
CREATE OR REPLACE PROCEDURE rotate(today date) LANGUAGE plpgsql SET client_min_messages = error AS $$
DECLARE
	expired regclass;
BEGIN
	FOR n IN -14 .. 1 LOOP
		EXECUTE format('CREATE TABLE IF NOT EXISTS %I PARTITION OF daily_inbox FOR VALUES FROM (%L) TO (%L)
						WITH (autovacuum_enabled = off)', partition_of(today + n), today + n, today + n + 1);
	END LOOP;
	FOR expired IN
		SELECT inhrelid FROM pg_inherits
		WHERE inhparent = 'daily_inbox'::regclass AND inhrelid::regclass::text < partition_of(today - 14)
	LOOP
		EXECUTE format('DROP TABLE %s', expired);
	END LOOP;
END
$$;

-- The statements that are due at each midnight between the arrivals of two messages, for \gexec.
CREATE OR REPLACE FUNCTION midnights(earlier bigint, later bigint) RETURNS TABLE (vacuum text, rotation text)
LANGUAGE sql AS $$
	SELECT format('VACUUM ANALYZE %I', partition_of(day_of(earlier) + n - 1)),
		   format('CALL rotate(%L)', day_of(earlier) + n)
	FROM generate_series(1, day_of(later) - day_of(earlier)) n
$$;

CALL rotate(day_of(:rows + 1));
