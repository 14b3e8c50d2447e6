---- Order per key; see keys.shared.sql for the lines themselves

-- Version 1.5 added these; schema/optional/letter/letters.extension.sql and schema/optional/letter/keys.extension.sql describe them.
DO $$
BEGIN
	IF to_regclass('@schema@.idem_wakeup') IS NULL THEN
		ALTER TABLE @schema@.idem_letter ADD key text COLLATE "C", ADD place bigint, ADD held bool;
		DROP INDEX IF EXISTS @schema@.idem_letter_next;
		CREATE INDEX idem_letter_next ON @schema@.idem_letter (consumer_id, due_at, first_at)
			WHERE due_at IS NOT NULL AND settled_at IS NULL AND held IS NOT TRUE;
		CREATE INDEX idem_letter_line ON @schema@.idem_letter (consumer_id, key, held, place)
			WHERE key IS NOT NULL AND settled_at IS NULL;
		CREATE TABLE @schema@.idem_wakeup (
			noted_at		timestamptz NOT NULL,
			place			bigint NOT NULL,
			id				uuid NOT NULL,
			consumer_id		int NOT NULL,
			vacant			bool NOT NULL,
			key				text COLLATE "C",
			PRIMARY KEY (consumer_id, vacant, noted_at, id));
		COMMENT ON TABLE @schema@.idem_wakeup IS 'keys whose lines have changed; taking letters consumes these notes';
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_claim_in_order(
	message_id anycompatible, consumer text, key text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL)
RETURNS @schema@.idem_outcome LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_claim_in_order', max_wait IS NOT NULL);
	id text COLLATE "C" := @id@;
	line text COLLATE "C" := @schema@._idem_check_name('key', key);
BEGIN
	RETURN (@schema@._idem_decide(c, id, @schema@._idem_check_fingerprint(fingerprint), 'claim',
		@schema@._idem_deadline('max_wait', max_wait), line => line)).outcome;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_key(message_id anycompatible, consumer text, key text)
RETURNS bool LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_set_key');
	id text COLLATE "C" := @id@;
	line text COLLATE "C" := @schema@._idem_check_name('key', key);
BEGIN
	RETURN @schema@._idem_set_key(c.consumer_id, id, line);
END $$;
