-- The consumers older, mine and newer, for IdemConsumerCalls.pm.  They have one owner and
-- the same ids, keys and streams.  A message's id says what state it is in.
CREATE PROCEDURE pg_temp.fill(c text) LANGUAGE plpgsql AS $$
DECLARE
	body bytea := c;
BEGIN
	PERFORM idem_register(c, owner => 'app');
	PERFORM idem_claim('done', c, 'a'), idem_complete(result => to_jsonb(c));
	PERFORM idem_claim(1, c), idem_claim(md5('1')::uuid, c), idem_claim_position('stream', 5, c, after => -1);
	PERFORM idem_begin('effect:begun', c, lease => '0');
	PERFORM idem_claim('sender', c), idem_send('leased', body, NULL, 'sender', c);
	COMMIT;

	PERFORM idem_claim('done', c, 'b');
	PERFORM idem_unsent_lease(c, older_than => '0', lease => '1 day');
	PERFORM idem_claim('unsent', c), idem_send('due', body, NULL, 'unsent', c);
	PERFORM idem_claim('effect', c),
			idem_send('parked', body, '{"$idem_send": {"idempotency_key": "begun"}}', 'effect', c);
	PERFORM idem_fail(id, c, 'down', body, retry => false) FROM unnest('{parked,dismissed}'::text[]) id;
	PERFORM idem_receive(id, c, body), idem_set_key(id, c, 'key') FROM unnest('{due,held}'::text[]) id;
	COMMIT;

	PERFORM idem_settle('dismissed', c, 'letter', 'dismiss'), idem_settle_cause(c, 'letter', 'gone', 'dismiss');
	COMMIT;

	PERFORM idem_claim('rolled back', c);
	ROLLBACK;
END $$;

CALL pg_temp.fill('older');
CALL pg_temp.fill('mine');
CALL pg_temp.fill('newer');
SELECT idem_unsent_fail(id, 'down', false) FROM idem_outbox WHERE destination = 'parked';

-- A dismissal is identified by its time, so the consumers share that too.
UPDATE idem_letter SET settled_at = now() WHERE settled_as = 'dismissed';

-- The arguments that a test cannot know in advance.
CREATE TABLE known AS
SELECT (SELECT max(settled_at) FROM idem_letter) AS dismissed_at,
	   (SELECT id FROM idem_outbox WHERE destination = 'leased' AND body = 'mine') AS my_lease,
	   ARRAY(SELECT id FROM idem_outbox WHERE destination = 'leased') AS all_leases;
GRANT SELECT ON known TO PUBLIC;
