DROP FUNCTION idem_inbox_private._idem_due_letters, idem_inbox_private._idem_start_try;

-- @replace idem_inbox_private._idem_letter
