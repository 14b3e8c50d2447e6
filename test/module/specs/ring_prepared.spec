# A prepared transaction holds its claim, its placeholder and its place before
# the horizon, from step to step; a step can itself be prepared.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE EXTENSION idem_test;
	SELECT idem_register('inventory.reserve');
	SELECT idem_maintain();
}

teardown
{
	DROP EXTENSION idem_test, idem_inbox;
}

session one
step begin				{ BEGIN; }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step begin_message		{ SELECT idem_begin('m-1', 'inventory.reserve'); }
step age				{ UPDATE idem_ring SET current_age = '1 year', previous_age = '1 year'; }
step maintain			{ SELECT idem_maintain(); }
step prepare			{ PREPARE TRANSACTION 'idem_inbox_ring'; }
step commit_prepared	{ COMMIT PREPARED 'idem_inbox_ring'; }
step rollback_prepared	{ ROLLBACK PREPARED 'idem_inbox_ring'; }

session other
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_no_wait		{ SELECT idem_claim('m-1', 'inventory.reserve', max_wait => '0'); }
step other_maintain		{ SELECT idem_maintain(); }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step look
{
	SELECT relation, role, next_step,
		   regexp_replace(waits_for, 'open for .*', 'open for ...') AS waits_for
	FROM idem_generation WHERE next_step IS NOT NULL;
}
step rows				{ SELECT * FROM idem_test_rows; }

# a claim
permutation begin claim prepare turn try_turn look other_no_wait commit_prepared other_claim turn other_claim rows
permutation begin claim prepare turn other_no_wait rollback_prepared other_claim rows
permutation turn begin claim prepare try_turn other_no_wait commit_prepared turn other_claim rows
permutation turn begin claim prepare other_no_wait rollback_prepared other_claim rows
permutation turn turn begin begin_message prepare try_turn other_no_wait commit_prepared turn other_claim rows

# a step: nobody takes another one, claims go by the view before it
permutation age begin maintain prepare other_maintain other_claim claim commit_prepared other_claim turn rows
permutation age begin maintain claim prepare other_no_wait commit_prepared other_claim turn rows
permutation age begin maintain claim prepare other_no_wait rollback_prepared other_claim turn rows
