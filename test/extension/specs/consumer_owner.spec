# A role cannot take a consumer back, or unregister it, with a call that began while it was the owner.

setup
{
	CALL test.empty_inbox();
	CREATE ROLE regress_idem_former;
	CREATE ROLE regress_idem_next;
	GRANT EXECUTE ON ROUTINE idem_register, idem_unregister TO regress_idem_former;
	SELECT idem_register('c', owner => 'regress_idem_former');
}

teardown
{
	DROP OWNED BY regress_idem_former;
	DROP ROLE regress_idem_former, regress_idem_next;
}

session admin
step give_away	{ BEGIN; SELECT idem_register('c', owner => 'regress_idem_next'); }
step commit		{ COMMIT; }
step owner		{ SELECT owner FROM idem_consumer; }

session former
setup			{ SET ROLE regress_idem_former; }
step register	{ SELECT idem_register('c', owner => 'regress_idem_former'); }
step unregister	{ CALL idem_unregister('c'); }
teardown		{ RESET ROLE; }

permutation give_away register commit owner
permutation give_away unregister commit owner
