# idem_generation says who holds up the vacuum that follows packing.
#
# Any other transaction would, even autovacuum's.  So this spec is in the suite that
# has a server to itself, although it does not use the module.

setup
{
	CALL test.truncate_inbox();
	-- A pid and a duration differ from run to run.
	CREATE VIEW next_step AS
		SELECT relation, next_step,
			   regexp_replace(regexp_replace(waits_for, '(open for|due in) .*', '\1 ...'),
							  'pid \d+',
							  COALESCE(regexp_replace(a.application_name, '.*/', 'pid of '), '')) AS waits_for
		FROM idem_generation g
			 LEFT JOIN pg_stat_activity a ON g.waits_for ~ ('pid ' || a.pid || '\M')
		WHERE next_step IS NOT NULL;
	SELECT idem_claim('m-1', 'c');
}

teardown			{ DROP VIEW next_step; }

session elder
step elder_begin	{ BEGIN; SAVEPOINT s; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step elder_prepare	{ PREPARE TRANSACTION 'elder'; }
step elder_end_2pc	{ COMMIT PREPARED 'elder'; }
step elder_end		{ COMMIT; }

session younger
step younger_begin	{ BEGIN; SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step younger_end	{ COMMIT; }

session reader
step reader_begin	{ BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step reader_end		{ COMMIT; }

session maintenance
step pack			{ SELECT idem_pack(); }
step maintain		{ SELECT idem_maintain(); }
step look			{ SELECT * FROM next_step; }

# The eldest is named.
permutation elder_begin younger_begin pack maintain look elder_end look younger_end maintain maintain look
permutation elder_begin elder_prepare pack maintain look elder_end_2pc maintain
permutation reader_begin pack maintain look reader_end maintain

# A transaction that began after packing holds nothing up.
permutation pack younger_begin look maintain younger_end
