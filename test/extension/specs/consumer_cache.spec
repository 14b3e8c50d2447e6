# What a session remembers of consumers follows every change by others, made
# with plain SQL too: policy, name, owner, removal, a rolled-back change, and
# the extension dropped and created again.

setup
{
	CREATE EXTENSION idem_inbox;
	CREATE ROLE regress_idem_other;
}
setup
{
	SELECT idem_register('mail.confirm');
	SELECT idem_begin('m-1', 'mail.confirm', lease => '1 hour');
}

teardown
{
	DROP EXTENSION idem_inbox;
	DROP OWNED BY regress_idem_other;
	DROP ROLE regress_idem_other;
}

session consumer
step claim				{ SELECT idem_claim('m-1', 'mail.confirm'); }
step begin_other		{ SELECT idem_begin('m-0', 'mail.confirm'); }
step begin_next			{ SELECT idem_begin('m-2', 'mail.confirm'); }
step claim_next			{ SELECT idem_claim('m-2', 'mail.confirm'); }
step claim_new_name		{ SELECT idem_claim('m-1', 'mail.welcome'); }
step register_new		{ SELECT idem_register('mail.welcome'); }
step register_with_lease	{ SELECT idem_register('mail.welcome', lease => '1 hour'); }
step begin_new_name		{ SELECT outcome FROM idem_begin('m-2', 'mail.welcome'); }
step next_new_name		{ SELECT idem_claim('m-2', 'mail.welcome'); }
step start				{ BEGIN; }
step become_other		{ SET ROLE regress_idem_other; }
step commit				{ COMMIT; }
step become_self		{ RESET ROLE; }
teardown				{ RESET ROLE; }

session administrator
step admin_begin		{ BEGIN; }
step admin_commit		{ COMMIT; }
step admin_rollback		{ ROLLBACK; }
step set_lease			{ UPDATE idem_consumer SET lease = '1 hour'; }
step register_lease		{ SELECT idem_register('mail.confirm', lease => '1 hour'); }
step register_retention	{ SELECT idem_register('mail.confirm', retention => '90 days'); }
step lease_new_name		{ SELECT idem_register('mail.welcome', lease => '1 hour'); }
step rename				{ UPDATE idem_consumer SET name = 'mail.welcome'; }
step remove				{ DELETE FROM idem_consumer; }
step empty_table		{ TRUNCATE idem_consumer; }
step grant_claim		{ GRANT EXECUTE ON FUNCTION idem_claim TO regress_idem_other; }
step give_away			{ UPDATE idem_consumer SET owner = 'regress_idem_other'; }
step rename_role		{ UPDATE idem_consumer SET owner = 'regress_idem_new'; ALTER ROLE regress_idem_other RENAME TO regress_idem_new; }
step rename_role_back	{ ALTER ROLE regress_idem_new RENAME TO regress_idem_other; }
step recreate			{ DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox; }
step consumers			{ SELECT name, lease FROM idem_consumer ORDER BY name; }

# the lease of later attempts; in the same transaction too
permutation claim set_lease begin_next claim_next
permutation start begin_other claim set_lease begin_next claim_next commit
permutation claim admin_begin register_retention register_lease admin_commit begin_next claim_next

# the lease of a new consumer, also if the call that gives it comes second
permutation claim register_with_lease begin_new_name next_new_name
permutation start register_new admin_begin lease_new_name commit claim_new_name admin_commit begin_new_name next_new_name

# not before the change commits, not after it rolled back
permutation claim admin_begin set_lease begin_next claim_next admin_commit
permutation claim admin_begin rename claim admin_rollback claim consumers

# a renamed consumer keeps its records; the old name is a new consumer
permutation claim rename claim_new_name claim consumers

# a consumer that was removed starts anew
permutation claim remove claim consumers
permutation claim empty_table claim consumers

# the owner changes, or gets another name
permutation claim grant_claim become_other claim give_away claim become_self
permutation claim grant_claim give_away become_other claim rename_role claim rename_role_back claim become_self

# another extension of the same name
permutation claim recreate claim consumers
