-- Part of carry: refuses a node that has what cannot be merged.
DO $$
DECLARE
	node text := current_setting('carry.node');
BEGIN
	IF EXISTS (SELECT FROM idem_inbox WHERE state IN ('in_progress', 'needs_reconciliation')) THEN
		RAISE 'the % has unfinished two-phase attempts', node
		USING HINT = 'Complete or abandon them first.';
	ELSIF EXISTS (SELECT FROM idem_generation WHERE role = 'draining') THEN
		RAISE 'the % still has records in the tables of an older version', node
		USING HINT = 'Call idem_maintain() until idem_generation shows none as draining.';
	END IF;
END $$;
