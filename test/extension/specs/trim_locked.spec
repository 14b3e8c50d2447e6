# The cleanup skips a table that is locked, and trims it the next time.

setup
{
	CALL test.truncate_inbox();
	SELECT idem_fail('m', 'c', 'down', 'body');
}
setup				{ SELECT idem_settle('m', 'c', 'letter', 'dismiss'); }

session maintenance
step age			{ SELECT idem_age('1 year'); }
step maintain		{ DO 'BEGIN FOR i IN 1 .. 3 LOOP PERFORM idem_maintain(); COMMIT; END LOOP; END'; }
step decisions		{ SELECT action FROM idem_resolution; }

session guest
step lock			{ BEGIN; LOCK idem_resolution IN SHARE MODE; }
step unlock			{ COMMIT; }

permutation age maintain decisions
permutation age lock maintain decisions unlock age maintain decisions
