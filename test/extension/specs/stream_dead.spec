# A rewound position is given up again while an operator restores its dismissed letter.
# The call must fail, because the stream would otherwise advance without the new letter.

setup
{
	CALL test.empty_inbox();
	DO $$ BEGIN
		PERFORM idem_register('c');
		PERFORM idem_dead_position('s', 1, 'c', 'first', after => -1);
		PERFORM idem_settle('s@1', 'c', 'letter', 'dismiss');
		PERFORM idem_rewind('s', 1, 'c');
	END $$;
}

session operator
step restore	{ BEGIN; SELECT idem_settle('s@1', 'c', 'letter', 'restore'); }
step commit		{ COMMIT; }

session consumer
step dead		{ SELECT idem_dead_position('s', 1, 'c', 'second', after => -1); }
step state		{ SELECT idem_position('s', 'c'), error, deliveries FROM idem_attention; }

permutation restore dead commit state dead state
