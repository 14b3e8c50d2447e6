-- @include 47_outbox_keys.sql

-- @replace idem_inbox_private._idem_outbox

DROP FUNCTION idem_inbox_private._idem_due_unsent, idem_inbox_private._idem_front,
	idem_inbox_private._idem_unhold, idem_inbox_private._idem_wake;

-- @replace idem_health_triggers
