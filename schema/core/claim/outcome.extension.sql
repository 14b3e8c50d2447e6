--
-- The outcome of a claim: what a consumer tells its broker
--
CREATE TYPE idem_outcome AS ENUM (
	'claimed',
	'duplicate',
	'busy',
	'in_progress',
	'needs_reconciliation',
	'mismatch',
	'out_of_order'
);
COMMENT ON TYPE idem_outcome IS
'outcome of a claim: claimed = do the work, commit, acknowledge; duplicate = acknowledge; busy, in_progress, out_of_order = retry later; needs_reconciliation = ask the external system first; mismatch = dead-letter and alert';
