# Deliveries with other content, two at once: one row for each content, and
# nobody who must not wait does.

setup
{
	CALL test.empty_inbox();
}
setup
{
	SELECT idem_claim('m-1', 'orders', '\x01');
}

session first
setup					{ BEGIN; }
step first				{ SELECT idem_claim('m-1', 'orders', '\x02'); }
step first_dismiss		{ SELECT idem_settle('m-1', 'orders', 'mismatch 02', 'dismiss'); }
step first_forget		{ SELECT idem_forget('m-1', 'orders'); }
step first_claim_2		{ SELECT idem_claim('m-2', 'orders', '\x01'); }
step first_commit		{ COMMIT; }
step first_rollback		{ ROLLBACK; }

session second
setup					{ BEGIN; }
step second				{ SELECT idem_claim('m-1', 'orders', '\x02'); }
step second_no_wait		{ SELECT idem_claim('m-1', 'orders', '\x02', max_wait => '0'); }
step second_other		{ SELECT idem_claim('m-1', 'orders', '\x03'); }
step second_known		{ SELECT idem_claim('m-1', 'orders', '\x01'); }
step second_claim_2		{ SELECT idem_claim('m-2', 'orders', '\x02'); }
step second_no_wait_2	{ SELECT idem_claim('m-2', 'orders', '\x02', max_wait => '0'); }
step second_commit		{ COMMIT; }
step second_rollback	{ ROLLBACK; }

session third
step delivered			{ SELECT idem_claim('m-1', 'orders', '\x02'); }
step known				{ SELECT idem_claim('m-1', 'orders', '\x01'); }
step quarantine
{
	SELECT message_id, fingerprint, known_fingerprint, deliveries, dismissed_at IS NOT NULL AS dismissed
	FROM idem_quarantine ORDER BY message_id, fingerprint;
}

# a content's first two deliveries
permutation first second first_commit second_commit quarantine
permutation first second first_rollback second_commit quarantine
permutation first second first_commit second_rollback quarantine
# later ones
permutation delivered first second first_commit second_commit quarantine
permutation delivered first second first_rollback second_commit quarantine
# another content, or none but the known one, waits for nobody
permutation first second_other second_commit first_commit quarantine
permutation first second_known known second_commit first_commit quarantine
# nor does who must not wait; the delivery that is open stands for both
permutation first second_no_wait second_commit first_commit quarantine
permutation first second_no_wait second_commit first_rollback quarantine
permutation delivered first second_no_wait second_commit first_commit quarantine
permutation delivered first second_no_wait second_commit first_rollback quarantine

# delivered while it is being dismissed, and the other way round
permutation delivered first_dismiss second first_commit second_commit quarantine
permutation delivered first_dismiss second first_rollback second_commit quarantine
permutation delivered second first_dismiss second_commit first_commit quarantine
permutation delivered second first_dismiss second_rollback first_commit quarantine

# what is claimed, but not committed, is no content to differ from yet
permutation first_claim_2 second_claim_2 first_commit second_commit quarantine
permutation first_claim_2 second_claim_2 first_rollback second_commit quarantine
permutation first_claim_2 second_no_wait_2 first_commit second_commit quarantine
# and what is being forgotten still is
permutation first_forget second first_commit delivered second_commit quarantine
