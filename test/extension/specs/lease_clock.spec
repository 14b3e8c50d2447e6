# A lease lasts as long as was asked for from when it is granted: what the call
# had to wait for does not use it up.

setup
{
	CALL test.empty_inbox();
	CREATE TABLE moment (at timestamptz);
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm');
}

teardown
{
	DROP TABLE moment;
}

session first
setup					{ BEGIN; }
step complete			{ SELECT idem_complete('m-1', 'mail.confirm'); }
step rollback			{ ROLLBACK; }

session second
step takeover			{ SELECT idem_takeover('m-1', 'mail.confirm', '1 hour'); }
step extend				{ SELECT idem_extend('m-1', 'mail.confirm', '1 hour') IS NOT NULL; }

session observer
step note				{ INSERT INTO moment VALUES (clock_timestamp()); }
step whole
{
	SELECT lease_until - interval '1 hour' >= at AS whole
	FROM moment, idem_status('m-1', 'mail.confirm');
}

permutation complete takeover note rollback whole
permutation complete extend note rollback whole
