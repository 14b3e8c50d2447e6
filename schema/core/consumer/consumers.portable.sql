---- Consumers

-- Version 1.4 added the schedule of idem_set_schedule(); NULL is the default.
DO $$
BEGIN
	IF NOT EXISTS (SELECT FROM pg_attribute
				   WHERE attrelid = '@schema@.idem_consumer'::regclass AND attname = 'give_up_after') THEN
		ALTER TABLE @schema@.idem_consumer
			ADD first_delay interval CHECK (first_delay > '0'),
			ADD longest_delay interval CHECK (longest_delay > '0'),
			ADD give_up_after interval CHECK (give_up_after > '0');
	END IF;
END $$;

-- current_user would be the owner of these functions.
CREATE OR REPLACE FUNCTION @schema@._idem_caller() RETURNS name LANGUAGE sql STABLE
RETURN coalesce(nullif(current_setting('role'), 'none')::name, session_user);

CREATE OR REPLACE FUNCTION @schema@._idem_describe_caller() RETURNS jsonb LANGUAGE sql STABLE
RETURN jsonb_build_object('role', @schema@._idem_caller(),
	'application_name', current_setting('application_name'), 'client_addr', host(inet_client_addr()));

-- Whether the caller is a member of a role.  If that was dropped, only a superuser passes.
CREATE OR REPLACE FUNCTION @schema@._idem_acts_for(owner name) RETURNS bool LANGUAGE sql STABLE
RETURN pg_has_role(@schema@._idem_caller(), coalesce(to_regrole(quote_ident(owner))::oid, 0), 'USAGE');

-- Looks a consumer up and checks its owner; the inbox's owner and an application act for all.
-- An unknown consumer has only a name.
-- writer: the calling function, if it needs a read-write transaction.
-- bounded: it has a max_wait, and repeats this call once lock_timeout is set.
CREATE OR REPLACE FUNCTION @schema@._idem_get_consumer(
	consumer text, writer text DEFAULT NULL, bounded bool DEFAULT false)
RETURNS @schema@.idem_consumer LANGUAGE plpgsql AS $$
DECLARE
	c @schema@.idem_consumer;
BEGIN
	IF writer IS NOT NULL THEN
		IF current_setting('transaction_read_only') = 'on' OR
		   @schema@._idem_is_distributed('@schema@.idem_record'::regclass) OR
		   @schema@._idem_is_distributed('@schema@.idem_stream'::regclass) THEN
			PERFORM @schema@._idem_check_writable(writer);
			PERFORM @schema@._idem_refuse_distributed();
		ELSIF NOT bounded THEN
			LOCK @schema@.idem_record IN ROW EXCLUSIVE MODE;	-- see _idem_wait_for_writers()
		END IF;
	END IF;
	SELECT * INTO c FROM @schema@.idem_consumer WHERE name = consumer COLLATE "C";
	IF NOT FOUND THEN
		PERFORM @schema@._idem_check_not_rewritten('{idem_consumer}'::name[]);
		c.name := @schema@._idem_check_name('consumer', consumer);
	ELSIF @schema@._idem_acts_for(c.owner) THEN
		RETURN c;
	ELSIF NOT (@schema@._idem_acts_for(current_user) OR @schema@._idem_acts_for_all()) THEN
		RAISE insufficient_privilege USING MESSAGE = format('permission denied for consumer "%s"', consumer),
			DETAIL = format(CASE WHEN to_regrole(quote_ident(c.owner)) IS NULL
								 THEN 'It belongs to role "%s", which does not exist.'
								 ELSE 'It belongs to role "%s", of which "%s" is not a member.' END,
							c.owner, @schema@._idem_caller()),
			HINT = format('If the inbox serves one application, have role %I run SELECT %s.idem_grant(%L, ''application''); '
						  'if login roles rotate, name their group instead. In a shared inbox, grant the owner''s role, '
						  'or have role %1$I change the owner with idem_register().',
						  current_user, '@schema@', @schema@._idem_caller());
	END IF;
	RETURN c;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_known_consumer(consumer text, writer text)
RETURNS @schema@.idem_consumer LANGUAGE plpgsql AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, writer);
BEGIN
	IF c.consumer_id IS NULL THEN
		RAISE undefined_object USING MESSAGE = format('consumer "%s" is not registered', consumer);
	END IF;
	RETURN c;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_check_member(owner name) RETURNS name LANGUAGE plpgsql STRICT AS $$
BEGIN
	IF NOT pg_has_role(@schema@._idem_caller(), owner, 'USAGE') AND NOT @schema@._idem_acts_for(current_user) THEN
		RAISE insufficient_privilege USING MESSAGE = format('must be member of role "%s"', owner),
			DETAIL = 'The consumer would belong to that role.';
	END IF;
	RETURN owner;
END $$;

-- Returns the consumer, unless it is unknown and a claim would not register it.
CREATE OR REPLACE FUNCTION @schema@._idem_check_unknown(c @schema@.idem_consumer)
RETURNS @schema@.idem_consumer LANGUAGE plpgsql AS $$
BEGIN
	IF c.consumer_id IS NULL AND NOT (@schema@._idem_settings()).auto_register THEN
		RAISE undefined_object USING MESSAGE = format('consumer "%s" is not registered', c.name),
			DETAIL = 'idem_setting.auto_register is off.',
			HINT = 'Check the spelling, or add it to the call of idem_setup() in your migration.';
	END IF;
	RETURN c;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_add_consumer(consumer text, automatic bool, role name DEFAULT NULL)
RETURNS @schema@.idem_consumer LANGUAGE plpgsql AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer);
	id int;
BEGIN
	WHILE c.consumer_id IS NULL LOOP
		PERFORM @schema@._idem_check_unknown(c) WHERE automatic;
		-- Logical replication leaves the sequence behind, so the number may be in use.
		id := nextval('@schema@.idem_consumer_consumer_id_seq');
		CONTINUE WHEN id = (SELECT min(consumer_id) FROM @schema@.idem_record WHERE consumer_id >= id)
				   OR id = (SELECT min(consumer_id) FROM @schema@.idem_quarantine WHERE consumer_id >= id)
				   OR id = (SELECT min(consumer_id) FROM @schema@.idem_letter WHERE consumer_id >= id);
		INSERT INTO @schema@.idem_consumer (consumer_id, name, owner)
		VALUES (id, consumer, @schema@._idem_check_member(
			coalesce(role, (@schema@._idem_settings()).consumer_owner, @schema@._idem_caller())))
		ON CONFLICT DO NOTHING;
		c := @schema@._idem_get_consumer(consumer);
	END LOOP;
	RETURN c;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_register(
	consumer text, retention interval DEFAULT NULL, lease interval DEFAULT NULL,
	owner name DEFAULT NULL, renew bool DEFAULT NULL)
RETURNS void LANGUAGE plpgsql @definer@ AS $$
#variable_conflict use_variable
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_register');
BEGIN
	IF retention < '1 hour' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be at least 1 hour',
			HINT = 'A number without a unit means seconds, and "M" means minutes. Write the unit in full, as in ''30 days''.';
	END IF;
	PERFORM @schema@._idem_deadline('retention', retention), @schema@._idem_deadline('lease', lease),
			@schema@._idem_check_member(owner);
	LOOP
		c := @schema@._idem_add_consumer(consumer, false, owner);
		UPDATE @schema@.idem_consumer t
		SET retention = coalesce(retention, t.retention), lease = coalesce(lease, t.lease),
			owner = coalesce(owner COLLATE "C", t.owner), renew = coalesce(renew, t.renew)
		WHERE t.consumer_id = c.consumer_id AND t.owner = c.owner;
		EXIT WHEN FOUND;
	END LOOP;
	-- A retention without effect can be deliberate, so a repeated migration does not report it again.
	IF retention IS DISTINCT FROM c.retention AND retention < @schema@._idem_retention() THEN
		RAISE NOTICE 'the database''s retention of % applies to consumer "%"', @schema@._idem_retention(), consumer
		USING DETAIL = format('The consumer''s own retention of %s is shorter.', retention);
	END IF;
END $$;

CREATE OR REPLACE FUNCTION @schema@.idem_set_schedule(
	consumer text, first interval DEFAULT NULL, longest interval DEFAULT NULL,
	give_up_after interval DEFAULT NULL)
RETURNS void LANGUAGE plpgsql @definer@ AS $$
DECLARE
	c @schema@.idem_consumer := @schema@._idem_get_consumer(consumer, 'idem_set_schedule');
BEGIN
	c := @schema@._idem_add_consumer(consumer, true);
	PERFORM @schema@._idem_set_schedule(c.consumer_id, first, longest, give_up_after);
END $$;
