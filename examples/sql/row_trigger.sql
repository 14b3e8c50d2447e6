-- Deduplicates the rows of a sink that runs no code of yours, such as Kafka Connect's JDBC sink or COPY.
-- Each row carries its message's id.  Register the consumer for the sink's role:
--     SELECT inbox.idem_setup('{payments}', role => 'sink');
--
-- A skipped row counts as zero rows inserted.  Some connectors refuse that, so try a duplicate with yours.
-- Nothing else may skip a row, such as ON CONFLICT DO NOTHING or a later trigger, because its claim would commit.
-- Concurrent batches with the same ids can deadlock, so have the sink retry a failed batch.

CREATE TABLE payment (
    message_id text NOT NULL,
    account    int NOT NULL,
    amount     numeric NOT NULL
);

CREATE FUNCTION claim_payment() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    outcome text := inbox.idem_claim(NEW.message_id, 'payments');
BEGIN
    IF outcome = 'duplicate' THEN
        RETURN NULL;
    ELSIF outcome <> 'claimed' THEN
        RAISE 'message "%" is %', NEW.message_id, outcome USING ERRCODE = '55000', HINT = 'Send the row again later.';
    END IF;
    -- If the insert then fails, it takes the claim with it.  The id leaves the transaction's other claims open.
    IF NOT inbox.idem_complete(NEW.message_id, 'payments') THEN
        RAISE 'message "%" has lost its claim', NEW.message_id USING ERRCODE = '55000';
    END IF;
    RETURN NEW;
END $$;

CREATE TRIGGER claim BEFORE INSERT ON payment FOR EACH ROW EXECUTE FUNCTION claim_payment();
