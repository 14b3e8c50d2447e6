# The update to 1.2 changes the table that claims insert into.  A claim that has waited
# for it uses the new table, so that a copy waits for the claim and is a duplicate.

setup
{
	CREATE EXTENSION idem_inbox VERSION '1.1';
	SELECT FROM idem_register('c');
}

teardown
{
	DROP EXTENSION idem_inbox;
}

session first
setup			{ SELECT FROM idem_claim('earlier', 'c'); }
step claim		{ BEGIN; SELECT idem_claim('m', 'c'); }
step commit		{ COMMIT; }

session second
step lock		{ BEGIN; LOCK idem_generation_1, idem_generation_2, idem_generation_3 IN SHARE MODE; }
step update		{ ALTER EXTENSION idem_inbox UPDATE TO '1.2'; }
step updated	{ COMMIT; }
step copy		{ SELECT idem_claim('m', 'c'); }

permutation lock claim update updated copy commit
