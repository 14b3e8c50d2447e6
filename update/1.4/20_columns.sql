ALTER TABLE idem_consumer
	ADD first_delay interval CHECK (first_delay > '0'),
	ADD longest_delay interval CHECK (longest_delay > '0'),
	ADD give_up_after interval CHECK (give_up_after > '0');
-- @comment idem_consumer

ALTER TABLE idem_letter
	ADD received bool, ADD leased_until timestamptz, ADD unreported int4, ADD pending int4,
	ADD stale bool, ADD corrected bool, ADD settled_as text, ADD cause text;
-- @comment idem_letter
DROP INDEX IF EXISTS idem_letter_due;
-- @create idem_letter_next

ALTER TABLE idem_outbox ADD held bool, ADD cause text;
COMMENT ON COLUMN idem_outbox.due_at IS
'NULL until the message is first taken; infinity if it is parked';
COMMENT ON COLUMN idem_outbox.held IS 'it waits for an earlier message of its claim or stream';
DROP INDEX IF EXISTS idem_outbox_due;
-- @create idem_outbox_next
