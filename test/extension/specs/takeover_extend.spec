# A take-over against a heartbeat that comes at the last moment.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_begin('m-1', 'mail.confirm');
}

session worker
setup					{ BEGIN; }
step extend				{ SELECT idem_extend('m-1', 'mail.confirm', '1 hour', attempt => 1) > clock_timestamp() AS extended; }
step extend_unfenced	{ SELECT idem_extend('m-1', 'mail.confirm', '2 hours') > clock_timestamp() AS extended; }
step extend_by_nothing	{ SELECT idem_extend('m-1', 'mail.confirm', '0', attempt => 1) > clock_timestamp() AS extended; }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session reconciler
setup					{ BEGIN; }
step takeover			{ SELECT idem_takeover('m-1', 'mail.confirm', '1 hour'); }
step r_commit			{ COMMIT; }
step r_rollback			{ ROLLBACK; }

session other
setup					{ BEGIN; }
step o_extend			{ SELECT idem_extend('m-1', 'mail.confirm', '3 hours', attempt => 1) > clock_timestamp() AS extended; }
step o_complete			{ SELECT idem_complete('m-1', 'mail.confirm', attempt => 1); }
step o_abandon			{ SELECT idem_abandon('m-1', 'mail.confirm', attempt => 1); }
step o_commit			{ COMMIT; }
step o_rollback			{ ROLLBACK; }

session observer
step record
{
	SELECT state, attempt, date_trunc('hour', lease_until - now() + '1 min') AS lease
	FROM idem_inbox;
}
step begin				{ SELECT idem_begin('m-1', 'mail.confirm'); }

# the heartbeat first: the lease runs
permutation extend takeover commit r_commit o_commit record
permutation extend takeover rollback r_commit o_commit record
# one that does not extend the lease does not save the attempt
permutation extend_by_nothing takeover commit r_commit o_commit record

# the take-over first: the older attempt is told
permutation takeover extend r_commit rollback o_commit record
permutation takeover extend r_rollback commit o_commit record
permutation takeover extend_unfenced r_commit commit o_commit record

# a heartbeat against another one, and against the end of the attempt
permutation extend o_extend commit o_commit r_commit record
permutation extend o_complete commit o_commit r_commit record
permutation o_complete extend o_commit rollback r_commit record
permutation o_complete extend o_rollback commit r_commit record
permutation extend o_abandon commit o_commit r_commit record
permutation o_abandon extend o_commit rollback r_commit record
permutation o_abandon extend o_rollback commit r_commit record

# a redelivery waits for none of them
permutation extend begin commit begin o_commit r_commit
