-- WARNING: If a message is split into several rows, this trigger silently drops all but one of them.  Give each row
-- an id of its own, such as the message's id followed by the row's position in the message.
-- WARNING: Do not use it with a loader that replaces rows by deleting them and inserting them again.  The trigger
-- skips the new rows as duplicates, so the table silently loses both copies.
-- The trigger deduplicates the rows of a sink that runs no code of yours, such as Kafka Connect's JDBC sink or COPY.
-- As the role that has installed the inbox, give the sink's role its consumer, and leave that name out of idem_setup():
--     SELECT inbox.idem_grant('sink', 'consumer');
--     SELECT inbox.idem_register('payments', owner => 'sink');
--
-- A skipped row counts as zero rows inserted.  Some connectors refuse that, so try a duplicate with yours.
-- Nothing else may skip a row, such as ON CONFLICT DO NOTHING or a later trigger, because its claim would commit.
-- Concurrent batches with the same ids can deadlock, so have the sink retry a failed batch.
-- For a partitioned table, use view_trigger.sql instead.
--
-- The inbox keeps the ids if you empty the table, so the trigger silently skips those rows if you load them again.
-- To restore them from a backup, disable the trigger, load them and enable it, all in one transaction.
-- Before the sink refills an empty table, run this as the role that has installed the inbox:
--     CALL inbox.idem_forget_many('payments', received_from => '-infinity');

CREATE TABLE payment (
    message_id text NOT NULL,
    account    int NOT NULL,
    amount     numeric NOT NULL
);

CREATE FUNCTION claim_payment() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    outcome text;
BEGIN
    IF pg_partition_root(TG_RELID) IS NOT NULL THEN
        RAISE 'trigger "%" cannot deduplicate the partition %', TG_NAME, TG_RELID::regclass USING ERRCODE = '0A000',
            DETAIL = 'A row that moves between partitions would be taken for a duplicate, and deleted.',
            HINT = 'Drop this trigger, and claim in a trigger on a view, as idem_inbox''s view_trigger.sql does.';
    END IF;
    outcome := inbox.idem_claim(NEW.message_id, 'payments');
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
