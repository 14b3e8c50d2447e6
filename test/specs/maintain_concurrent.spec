# idem_maintain() from any number of sessions, in transaction blocks, rolled
# back, and with others in its way: it never waits, and nobody waits for it
# but in the transaction block that empties.

setup
{
	CREATE EXTENSION idem_inbox;
}
setup
{
	SELECT idem_begin('m-begun', 'inventory.reserve');
	SELECT idem_maintain();
}

teardown
{
	DROP EXTENSION idem_inbox;
}

session one
step begin				{ BEGIN; }
step savepoint			{ SAVEPOINT s; }
step maintain			{ SELECT idem_maintain(); }
step maintain_thrice	{ SELECT idem_maintain() FROM generate_series(1, 3); }
step claim				{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step rollback_to		{ ROLLBACK TO SAVEPOINT s; }
step commit				{ COMMIT; }
step rollback			{ ROLLBACK; }

session other
step other_begin		{ BEGIN; }
step other_maintain		{ SELECT idem_maintain(); }
step other_claim		{ SELECT idem_claim('m-1', 'inventory.reserve'); }
step other_claim_begun	{ SELECT idem_claim('m-begun', 'inventory.reserve'); }
step other_forget_begun	{ SELECT idem_forget('m-begun', 'inventory.reserve'); }
step other_rollback		{ ROLLBACK; }

# Somebody in the way.
session guest
step guest_begin		{ BEGIN; }
step guest_xid			{ SELECT pg_current_xact_id() IS NOT NULL AS has_xid; }
step guest_reads		{ SELECT count(*) FROM idem_generation_1; }
step guest_indexes		{ LOCK TABLE idem_generation_1 IN SHARE MODE; }
step guest_vacuums		{ LOCK TABLE idem_generation_1 IN SHARE UPDATE EXCLUSIVE MODE; }
# as pg_amcheck does
step guest_reads_toast
{
	DO $$
	BEGIN
		EXECUTE (SELECT format('SELECT count(*) FROM %s', reltoastrelid::regclass)
				 FROM pg_class WHERE oid = 'idem_generation_1'::regclass);
	END $$;
}
step guest_ring			{ SELECT current FROM idem_ring FOR UPDATE; }
step guest_ring_vacuums	{ LOCK TABLE idem_ring IN SHARE UPDATE EXCLUSIVE MODE; }
step guest_register		{ SELECT idem_register('inventory.reserve', retention => '10 years'); }
step guest_end			{ COMMIT; }

session ring
step turn				{ CALL test.turn(); }
step try_turn			{ CALL test.turn(1); }
step age				{ UPDATE idem_ring SET current_age = '1 year', previous_age = '1 year'; }
step records			{ SELECT message_id, state FROM idem_inbox ORDER BY message_id; }

# Two at once: one takes the step.
permutation age begin maintain other_maintain commit other_maintain records
permutation age begin maintain other_maintain rollback other_maintain

# One step per transaction, the next one knows its horizon.
permutation age begin maintain maintain other_claim commit maintain
permutation age maintain_thrice maintain_thrice
permutation turn begin maintain_thrice commit

# A step rolled back, whole or to a savepoint, in the session that took it too.
permutation age begin maintain claim rollback claim turn other_claim
permutation age begin savepoint maintain claim rollback_to claim other_claim commit turn
permutation age begin savepoint maintain claim rollback_to maintain claim commit other_claim turn

# Claims while a step is open: in the session that takes it under the view to
# come, elsewhere under the one before.
permutation age begin maintain claim other_claim commit
permutation age begin maintain claim other_claim rollback
permutation age begin maintain other_claim claim commit
permutation age begin maintain other_begin other_claim claim other_rollback commit other_claim
permutation turn begin maintain claim other_claim commit
permutation turn begin maintain claim other_claim rollback other_claim
permutation turn begin maintain other_claim claim commit

# Emptying in a block that stays open is the exception: claims wait.
permutation turn turn turn age begin maintain other_claim commit
permutation turn turn turn age begin maintain other_claim rollback turn

# A transaction id holds up every step but the first one.
permutation guest_begin guest_xid turn try_turn guest_end turn
permutation turn guest_begin guest_xid try_turn guest_end turn
permutation turn turn guest_begin guest_xid try_turn guest_end turn turn

# A reader such as pg_dump, VACUUM or CREATE INDEX on the sealed generation:
# nothing waits, claims go on.
permutation turn turn turn guest_begin guest_reads try_turn other_claim other_claim_begun guest_end turn other_claim
permutation turn turn turn guest_begin guest_vacuums try_turn other_claim guest_end turn
permutation turn turn turn guest_begin guest_reads_toast try_turn other_claim guest_end turn
permutation turn turn guest_begin guest_indexes try_turn other_claim guest_end turn turn
permutation turn turn guest_begin guest_reads turn try_turn guest_end turn

# The ring's row is somebody's.
permutation age guest_begin guest_ring maintain other_claim guest_end maintain
permutation age guest_begin guest_ring_vacuums maintain other_claim guest_end maintain

# A policy that is not committed is none.
permutation turn turn other_forget_begun maintain other_claim guest_begin guest_register try_turn guest_end turn turn records
