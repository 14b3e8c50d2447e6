--
-- This edition's part of test_helpers.shared.sql
--
-- In these two, the lock keeps maintenance from moving records between the tables.
CREATE FUNCTION idem_inbox_private._idem_reset_state() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(ARRAY(SELECT idem_inbox_private._idem_message_tables()));
	EXECUTE format('SELECT %s.idem_stats_reset(NULL::text)', home);
END
$$;

CREATE FUNCTION idem_inbox_private._idem_age_state(age interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);
	PERFORM idem_inbox_private._idem_require_own_tables(
		ARRAY[home || '.idem_ring', home || '.idem_consumer']::regclass[] ||
		ARRAY(SELECT idem_inbox_private._idem_message_tables()));
	EXECUTE format($q$
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			sealed_at = sealed_at - $1,
			due_in = CASE WHEN packing_table IS NULL THEN due_in ELSE due_in - $1 END,
			turned_at = ARRAY(
				SELECT t - $1
				FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])
		WHERE only_row$q$, home)
	USING age;
END
$$;
