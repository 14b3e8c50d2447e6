# REINDEX locks the table and then its indexes.  idem_takeover_next() must not
# hold an index while it waits for the table.

setup
{
	CALL test.truncate_inbox();
}
setup
{
	DO $$ BEGIN PERFORM idem_begin('m-1', 'payment', lease => '0'); END $$;
}

session admin
step lock		{ BEGIN; LOCK idem_record IN SHARE MODE; }
step reindex	{ REINDEX TABLE idem_record; }
step commit		{ COMMIT; }

session reconciler
step take_over	{ SELECT attempt FROM idem_takeover_next('payment'); }

permutation lock take_over reindex commit
