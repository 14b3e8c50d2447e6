# A result that a transaction has read is its own: the table that it was
# read from may be emptied before the transaction uses it.

setup
{
	CALL test.truncate_inbox();
	CREATE FUNCTION answer(delivery int) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		result jsonb;
	BEGIN
		IF delivery = 1 THEN
			result := idem_result('m-1', 'api');
		ELSE
			SELECT s.result INTO result FROM idem_status('m-1', 'api') s;
		END IF;
		-- what takes its time
		PERFORM pg_advisory_xact_lock(4);
		RETURN md5(result::text);
	END
	$$;
}
# The result is too large for its row.
setup
{
	SET idem_inbox.max_result = '1MB';
	SELECT idem_begin('m-1', 'api');
	SELECT idem_complete('m-1', 'api', (SELECT jsonb_agg(md5(i::text)) FROM generate_series(1, 1000) i));
}

teardown
{
	DROP FUNCTION answer;
}

session other
step lock				{ SELECT pg_advisory_lock(4); }
step unlock				{ SELECT pg_advisory_unlock(4); }

session retry
step result				{ SELECT answer(1); }
step status				{ SELECT answer(2); }

session maintenance
step pack				{ CALL test.pack(); }
step empty				{ TRUNCATE idem_record, idem_history_segment, idem_history_filter, idem_history_block; }

permutation result lock unlock
permutation lock result empty unlock
permutation lock status empty unlock
permutation pack lock result empty unlock
permutation pack lock status empty unlock
