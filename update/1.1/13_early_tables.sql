--
-- Early layout: convert the tables.  The generations are not rewritten.
--
DO $early$
BEGIN
	IF pg_catalog.to_regclass('pg_temp.idem_saved_privilege') IS NULL THEN
		RETURN;
	END IF;

	ALTER TABLE idem_consumer ADD renew bool NOT NULL DEFAULT false;
	ALTER TABLE idem_quarantine
		ALTER message_id TYPE idem_id COLLATE "C" USING message_id::text;
	ALTER TABLE idem_resolution
		ALTER message_id TYPE idem_id USING message_id::text;

	-- The library reads idem_ring by column position, and two new columns belong
	-- in the middle.  Shift the others in place: a new table would drop out of
	-- publications and subscriptions.  Maintenance recomputes the horizons.
	DROP TRIGGER idem_invalidate ON idem_ring;
	DROP TRIGGER idem_replace_ring ON idem_ring;
	COMMENT ON COLUMN idem_ring.skipped IS NULL;
	COMMENT ON COLUMN idem_ring.turned_at IS NULL;
	ALTER TABLE idem_ring
		ALTER current_age DROP DEFAULT, ALTER current_age DROP NOT NULL,
		ALTER previous_age DROP DEFAULT, ALTER previous_age DROP NOT NULL,
		ALTER skipped DROP DEFAULT, ALTER skipped DROP NOT NULL,
		ALTER turned_at DROP DEFAULT, ALTER turned_at DROP NOT NULL,
		ALTER turned_skipped DROP DEFAULT, ALTER turned_skipped DROP NOT NULL,
		ALTER counted_at DROP DEFAULT, ALTER counted_at DROP NOT NULL,
		ALTER opened_at DROP DEFAULT, ALTER opened_at DROP NOT NULL,
		ADD spare_1 timestamptz,
		ADD spare_2 timestamptz;
	ALTER TABLE idem_ring
		ALTER horizon TYPE bool USING false,
		ALTER snapshot_horizon TYPE bool USING false,
		ALTER current_age TYPE xid8 USING NULL,
		ALTER previous_age TYPE xid8 USING NULL,
		ALTER skipped TYPE interval USING current_age,
		ALTER turned_at TYPE interval USING previous_age,
		ALTER turned_skipped TYPE interval USING skipped,
		ALTER counted_at TYPE timestamptz[] USING turned_at,
		ALTER opened_at TYPE interval[] USING turned_skipped,
		ALTER sealed_at TYPE timestamptz USING counted_at,
		ALTER spare_1 TYPE timestamptz USING opened_at,
		ALTER spare_2 TYPE timestamptz USING sealed_at;
	ALTER TABLE idem_ring RENAME horizon TO look_in_kept;
	ALTER TABLE idem_ring RENAME snapshot_horizon TO filter_collects;
	ALTER TABLE idem_ring RENAME current_age TO horizon;
	ALTER TABLE idem_ring RENAME previous_age TO snapshot_horizon;
	ALTER TABLE idem_ring RENAME skipped TO current_age;
	ALTER TABLE idem_ring RENAME turned_at TO previous_age;
	ALTER TABLE idem_ring RENAME turned_skipped TO skipped;
	ALTER TABLE idem_ring RENAME counted_at TO turned_at;
	ALTER TABLE idem_ring RENAME opened_at TO turned_skipped;
	ALTER TABLE idem_ring RENAME sealed_at TO counted_at;
	ALTER TABLE idem_ring RENAME spare_1 TO opened_at;
	ALTER TABLE idem_ring RENAME spare_2 TO sealed_at;
	ALTER TABLE idem_ring
		ALTER look_in_kept SET NOT NULL, ALTER look_in_kept SET DEFAULT false,
		ALTER filter_collects SET NOT NULL, ALTER filter_collects SET DEFAULT false,
		ALTER current_age SET NOT NULL, ALTER current_age SET DEFAULT '0',
		ALTER previous_age SET NOT NULL, ALTER previous_age SET DEFAULT '0',
		ALTER skipped SET NOT NULL, ALTER skipped SET DEFAULT '0',
		ALTER turned_at SET NOT NULL, ALTER turned_at SET DEFAULT '{}',
		ALTER turned_skipped SET NOT NULL, ALTER turned_skipped SET DEFAULT '{}',
		ALTER counted_at SET NOT NULL, ALTER counted_at SET DEFAULT pg_catalog.clock_timestamp(),
		ALTER opened_at SET NOT NULL, ALTER opened_at SET DEFAULT pg_catalog.clock_timestamp(),
		ADD departures int8 NOT NULL DEFAULT 0,
		ADD search_phase int2 NOT NULL DEFAULT 0 CHECK (search_phase BETWEEN 0 AND 3),
		ADD search_policies int8 NOT NULL DEFAULT 0,
		ADD search_consumer int4 NOT NULL DEFAULT 0,
		ADD search_received_at timestamptz,
		ADD search_message_id idem_message_id,
		ADD kept_block int8 CHECK (kept_block BETWEEN 0 AND 4294967295);
	CREATE TRIGGER idem_invalidate
		AFTER INSERT OR DELETE OR TRUNCATE
		   OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
		FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();

	CREATE TRIGGER idem_replace_ring
		BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
		FOR EACH ROW EXECUTE FUNCTION idem_replace_ring();
	ALTER TABLE idem_ring ENABLE ALWAYS TRIGGER idem_replace_ring;

	CREATE SEQUENCE idem_departures;
	PERFORM pg_catalog.pg_extension_config_dump('idem_departures', '');

	CREATE TABLE idem_kept (
		received_at		timestamptz NOT NULL,
		completed_at	timestamptz,
		lease_until		timestamptz,
		consumer_id		int4 NOT NULL,
		attempt			int4,
		message_id		idem_message_id NOT NULL,
		fingerprint		bytea,
		detail			jsonb,
		CONSTRAINT idem_kept_pkey PRIMARY KEY (consumer_id, message_id)
	) USING heap;
	PERFORM pg_catalog.pg_extension_config_dump('idem_kept', '');

	CREATE INDEX idem_generation_1_filter ON idem_generation_1
		USING idem_filter (consumer_id, message_id);
	CREATE INDEX idem_generation_2_filter ON idem_generation_2
		USING idem_filter (consumer_id, message_id);
	CREATE INDEX idem_generation_3_filter ON idem_generation_3
		USING idem_filter (consumer_id, message_id);

	CREATE INDEX idem_generation_1_text ON idem_generation_1
		USING idem_text ((message_id::text), consumer_id);
	CREATE INDEX idem_generation_2_text ON idem_generation_2
		USING idem_text ((message_id::text), consumer_id);
	CREATE INDEX idem_generation_3_text ON idem_generation_3
		USING idem_text ((message_id::text), consumer_id);
	CREATE INDEX idem_kept_text ON idem_kept
		USING idem_text ((message_id::text), consumer_id);
END
$early$;

