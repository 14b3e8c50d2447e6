-- complain if script is sourced in psql, rather than via CREATE EXTENSION
\echo Use "CREATE EXTENSION idem_inbox" to load this file. \quit

-- make joins the files in schema/ into this script, in the order of their names.
--
-- Indexes, constraints and sequences are named explicitly, because the library
-- finds them by name.  PUBLIC may use only the message id's own functions and
-- idem_clock(): a role that can claim can make messages vanish.

-- A function that somebody has put here beforehand could be taken for one of
-- these: PostgreSQL prefers text to any type.
DO $$
DECLARE
	planted pg_catalog.text := (
		SELECT pg_catalog.min(p.oid::pg_catalog.regprocedure::pg_catalog.text)
		FROM pg_catalog.pg_proc p
			 JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) p.pronamespace
		WHERE n.nspname OPERATOR(pg_catalog.=) pg_catalog.current_schema()
		  AND p.proname OPERATOR(pg_catalog.~~) 'idem\_%');
BEGIN
	IF planted IS NOT NULL THEN
		RAISE duplicate_function USING
			MESSAGE = pg_catalog.format('function %s already exists', planted),
			HINT = 'Drop it, or create the extension in another schema.';
	END IF;
END
$$;

--
-- A message id: text for people, bytes in memcmp order for the index
--
CREATE TYPE idem_message_id;

CREATE FUNCTION idem_message_id_in(cstring) RETURNS idem_message_id
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_out(idem_message_id) RETURNS cstring
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_recv(internal) RETURNS idem_message_id
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_send(idem_message_id) RETURNS bytea
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

CREATE TYPE idem_message_id (
	INPUT = idem_message_id_in,
	OUTPUT = idem_message_id_out,
	RECEIVE = idem_message_id_recv,
	SEND = idem_message_id_send,
	INTERNALLENGTH = VARIABLE,
	ALIGNMENT = int4,
	STORAGE = main
);
COMMENT ON TYPE idem_message_id IS
'a message''s id, 1 to 1024 bytes, compared byte for byte; a canonical lower-case UUID takes 17 bytes, anything else its length plus one';

CREATE FUNCTION idem_message_id(text) RETURNS idem_message_id
	AS 'MODULE_PATHNAME', 'idem_message_id_from_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION text(idem_message_id) RETURNS text
	AS 'MODULE_PATHNAME', 'idem_message_id_to_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_lt(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_le(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_eq(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_ne(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_ge(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_gt(idem_message_id, idem_message_id) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
CREATE FUNCTION idem_message_id_cmp(idem_message_id, idem_message_id) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;

CREATE OPERATOR < (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_lt, COMMUTATOR = >, NEGATOR = >=,
	RESTRICT = scalarltsel, JOIN = scalarltjoinsel
);
CREATE OPERATOR <= (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_le, COMMUTATOR = >=, NEGATOR = >,
	RESTRICT = scalarlesel, JOIN = scalarlejoinsel
);
CREATE OPERATOR = (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_eq, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel, MERGES
);
CREATE OPERATOR <> (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_ne, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR >= (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_ge, COMMUTATOR = <=, NEGATOR = <,
	RESTRICT = scalargesel, JOIN = scalargejoinsel
);
CREATE OPERATOR > (
	LEFTARG = idem_message_id, RIGHTARG = idem_message_id,
	FUNCTION = idem_message_id_gt, COMMUTATOR = <, NEGATOR = <=,
	RESTRICT = scalargtsel, JOIN = scalargtjoinsel
);
COMMENT ON OPERATOR < (idem_message_id, idem_message_id) IS 'earlier in byte order';
COMMENT ON OPERATOR <= (idem_message_id, idem_message_id) IS 'earlier in byte order, or the same id';
COMMENT ON OPERATOR = (idem_message_id, idem_message_id) IS 'the same id, byte for byte';
COMMENT ON OPERATOR <> (idem_message_id, idem_message_id) IS 'another id';
COMMENT ON OPERATOR >= (idem_message_id, idem_message_id) IS 'later in byte order, or the same id';
COMMENT ON OPERATOR > (idem_message_id, idem_message_id) IS 'later in byte order';

CREATE OPERATOR CLASS idem_message_id_ops
	DEFAULT FOR TYPE idem_message_id USING btree AS
	OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >,
	FUNCTION 1 idem_message_id_cmp(idem_message_id, idem_message_id),
	FUNCTION 4 btequalimage(oid);
COMMENT ON OPERATOR CLASS idem_message_id_ops USING btree IS
'message ids in byte order, UUIDs before other ids';

-- Text becomes a message id by itself, so that "message_id = $1" with a text
-- parameter uses the index; the way back must not, or "=" would be ambiguous.
CREATE CAST (text AS idem_message_id)
	WITH FUNCTION idem_message_id(text) AS IMPLICIT;
CREATE CAST (varchar AS idem_message_id)
	WITH FUNCTION idem_message_id(text) AS IMPLICIT;
CREATE CAST (idem_message_id AS text)
	WITH FUNCTION text(idem_message_id) AS ASSIGNMENT;

--
-- The message id as the views show it
--
-- What people see instead, in views: text for every driver and function, which
-- compares with a uuid and a number, too.
CREATE DOMAIN idem_id AS text;
COMMENT ON DOMAIN idem_id IS
'a message''s id for people: text, and comparable with a uuid or a number';

-- All are replaced by their text in a plan, which indexes and joins know.
CREATE FUNCTION idem_message_id_eq_uuid(idem_id, uuid) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_uuid_eq(uuid, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_eq_int8(idem_id, int8) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_int8_eq(int8, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.=) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_ne_uuid(idem_id, uuid) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_uuid_ne(uuid, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_ne_int8(idem_id, int8) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE FUNCTION idem_message_id_int8_ne(int8, idem_id) RETURNS bool
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN $1::pg_catalog.text OPERATOR(pg_catalog.<>) $2::pg_catalog.text;
CREATE OPERATOR = (
	LEFTARG = idem_id, RIGHTARG = uuid,
	FUNCTION = idem_message_id_eq_uuid, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR = (
	LEFTARG = uuid, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_uuid_eq, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR = (
	LEFTARG = idem_id, RIGHTARG = int8,
	FUNCTION = idem_message_id_eq_int8, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR = (
	LEFTARG = int8, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_int8_eq, COMMUTATOR = =, NEGATOR = <>,
	RESTRICT = eqsel, JOIN = eqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = idem_id, RIGHTARG = uuid,
	FUNCTION = idem_message_id_ne_uuid, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = uuid, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_uuid_ne, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = idem_id, RIGHTARG = int8,
	FUNCTION = idem_message_id_ne_int8, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
CREATE OPERATOR <> (
	LEFTARG = int8, RIGHTARG = idem_id,
	FUNCTION = idem_message_id_int8_ne, COMMUTATOR = <>, NEGATOR = =,
	RESTRICT = neqsel, JOIN = neqjoinsel
);
COMMENT ON OPERATOR = (idem_id, uuid) IS 'the id is the UUID, in its canonical text';
COMMENT ON OPERATOR = (uuid, idem_id) IS 'the id is the UUID, in its canonical text';
COMMENT ON OPERATOR = (idem_id, int8) IS 'the id is the number''s digits';
COMMENT ON OPERATOR = (int8, idem_id) IS 'the id is the number''s digits';
COMMENT ON OPERATOR <> (idem_id, uuid) IS 'the id is not the UUID';
COMMENT ON OPERATOR <> (uuid, idem_id) IS 'the id is not the UUID';
COMMENT ON OPERATOR <> (idem_id, int8) IS 'the id is not the number';
COMMENT ON OPERATOR <> (int8, idem_id) IS 'the id is not the number';

-- A comparison of rows, (message_id, consumer) IN …, asks a btree family what
-- its operators mean.
CREATE OPERATOR FAMILY idem_id_ops USING btree;
COMMENT ON OPERATOR FAMILY idem_id_ops USING btree IS
'what comparisons of a message''s id mean in one of rows; not for indexes';
ALTER OPERATOR FAMILY idem_id_ops USING btree ADD
	OPERATOR 3 = (idem_id, uuid), OPERATOR 3 = (uuid, idem_id),
	OPERATOR 3 = (idem_id, int8), OPERATOR 3 = (int8, idem_id);

--
-- The outcome of a claim: what a consumer tells its broker
--
CREATE TYPE idem_outcome AS ENUM (
	'claimed',
	'duplicate',
	'busy',
	'in_progress',
	'needs_reconciliation',
	'mismatch',
	'out_of_order'
);
COMMENT ON TYPE idem_outcome IS
'outcome of a claim: claimed = do the work, commit, acknowledge; duplicate = acknowledge; busy, in_progress, out_of_order = retry later; needs_reconciliation = ask the external system first; mismatch = dead-letter and alert';

--
-- Consumers and their policies
--
CREATE TABLE idem_consumer (
	consumer_id	int4 GENERATED BY DEFAULT AS IDENTITY
				(SEQUENCE NAME idem_consumer_consumer_id_seq)
				CONSTRAINT idem_consumer_pkey PRIMARY KEY,
	name		text COLLATE "C" NOT NULL
				CONSTRAINT idem_consumer_name_key UNIQUE
				CHECK (pg_catalog.octet_length(name) BETWEEN 1 AND 1024),
	retention	interval CHECK (retention >= '1 second'),
	lease		interval CHECK (lease >= '0'),
	owner		name NOT NULL,
	created_at	timestamptz NOT NULL DEFAULT pg_catalog.now(),
	renew		bool NOT NULL DEFAULT false,
	-- A restore applies this default only if the dump is older than 1.1.
	tracked_since timestamptz NOT NULL DEFAULT pg_catalog.now()
) USING heap;
COMMENT ON TABLE idem_consumer IS
'consumers, numbered, with their policies; edit with idem_register() or plain SQL';
COMMENT ON COLUMN idem_consumer.retention IS
'how long records are kept if longer than idem_inbox.retention; NULL: as long as that setting says';
COMMENT ON COLUMN idem_consumer.lease IS
'lease of a two-phase attempt that names none; NULL: the setting idem_inbox.lease';
COMMENT ON COLUMN idem_consumer.owner IS
'the role whose members may act for this consumer, by name';
COMMENT ON COLUMN idem_consumer.renew IS
'whether a record''s retention restarts when a duplicate is delivered';
COMMENT ON COLUMN idem_consumer.created_at IS
'infinity: idem_unregister() is about to delete the consumer';
COMMENT ON COLUMN idem_consumer.tracked_since IS
'when version 1.1 or later first stored this row';
SELECT pg_catalog.pg_extension_config_dump('idem_consumer', '');
SELECT pg_catalog.pg_extension_config_dump('idem_consumer_consumer_id_seq', '');

-- Backends cache the consumers and the directory; whoever writes these
-- tables (an operator, a restore, a subscription) must invalidate that cache.
CREATE FUNCTION idem_invalidate() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_invalidate() IS
'trigger: makes every backend forget what it cached of this table';
REVOKE ALL ON FUNCTION idem_invalidate() FROM PUBLIC;

CREATE TRIGGER idem_invalidate
	AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON idem_consumer
	FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();
-- Logical replication fires only row triggers, and only if enabled for it.
CREATE TRIGGER idem_invalidate_row
	AFTER INSERT OR UPDATE OR DELETE ON idem_consumer
	FOR EACH ROW EXECUTE FUNCTION idem_invalidate();
ALTER TABLE idem_consumer ENABLE REPLICA TRIGGER idem_invalidate_row;

CREATE FUNCTION idem_register(
	consumer text, retention interval DEFAULT NULL,
	lease interval DEFAULT NULL, owner name DEFAULT NULL,
	renew bool DEFAULT NULL
) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_register(text, interval, interval, name, bool) IS
'creates a consumer or changes its policy; what is NULL stays as it is, in a new consumer as the settings say. retention: how long its records are kept if longer than idem_inbox.retention; lease: of attempts that name none; owner: the role whose members may act for it, of a new consumer the current role; renew: whether retention restarts at each duplicate. To go back to a setting, set the column of idem_consumer to NULL. Errors: 42501 if the current role is no member of the present or the new owner, 42704 for an unknown role';
REVOKE ALL ON FUNCTION idem_register(text, interval, interval, name, bool) FROM PUBLIC;

CREATE PROCEDURE idem_unregister(consumer text, unfinished bool DEFAULT false)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_unregister(text, bool) IS
'for the administrator: a consumer goes, with its policy and counters; its records are no longer shown, and expire as usual. Waits for the transactions that are open; meanwhile claims for it are error 55006, afterwards they are a new consumer''s. unfinished: forget its records that are not completed. Errors: 42704 for an unknown consumer, 55000 if it has such records and unfinished is not set, 25001 in a transaction block, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_unregister(text, bool) FROM PUBLIC;

--
-- The state of maintenance
--
-- One row at most.  The script inserts none, so that a restored dump brings its
-- own.  Columns without a comment exist only for dumps of older versions.  The
-- fill factor has old row versions pruned early, which keeps page images small.
CREATE TABLE idem_ring (
	only_row		bool CONSTRAINT idem_ring_pkey PRIMARY KEY
					DEFAULT true CHECK (only_row),
	current			int2 NOT NULL DEFAULT 1 CHECK (current BETWEEN 1 AND 3),
	next_open		bool NOT NULL DEFAULT false,
	previous_sealed	bool NOT NULL DEFAULT false,
	look_in_kept	bool NOT NULL DEFAULT false,
	filter_collects	bool NOT NULL DEFAULT false,
	horizon			xid8,
	snapshot_horizon xid8,
	current_age		interval NOT NULL DEFAULT '0',
	previous_age	interval NOT NULL DEFAULT '0',
	skipped			interval NOT NULL DEFAULT '0',
	turned_at		timestamptz[] NOT NULL DEFAULT '{}',
	turned_skipped	interval[] NOT NULL DEFAULT '{}',
	counted_at		timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
	opened_at		timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
	sealed_at		timestamptz,
	departures		int8 NOT NULL DEFAULT 0,
	search_phase	int2 NOT NULL DEFAULT 0 CHECK (search_phase BETWEEN 0 AND 3),
	search_policies	int8 NOT NULL DEFAULT 0,
	search_consumer	int4 NOT NULL DEFAULT 0,
	search_received_at timestamptz,
	search_message_id idem_message_id,
	kept_block		int8 CHECK (kept_block BETWEEN 0 AND 4294967295),
	retention		interval,
	paused			text,
	reader_round	int4,
	readers			int8[],
	packing_table	int2,
	packing_block	int8,
	vacuum_after	xid8,
	due_in			interval,
	configured_retention interval,
	CHECK (NOT (next_open AND previous_sealed))
) USING heap WITH (fillfactor = 10);
COMMENT ON TABLE idem_ring IS
'the state of maintenance, one row; every change of history updates it';
COMMENT ON COLUMN idem_ring.counted_at IS
'when maintenance last ran';
COMMENT ON COLUMN idem_ring.skipped IS
'how far the inbox''s clock is behind the system clock';
COMMENT ON COLUMN idem_ring.turned_at IS
'moments at which time had been skipped, and in turned_skipped how much by then';
COMMENT ON COLUMN idem_ring.current_age IS
'time counted since the inbox was last empty; no record counts as older';
COMMENT ON COLUMN idem_ring.previous_age IS
'time counted since history was last vacuumed and settled entries trimmed';
COMMENT ON COLUMN idem_ring.packing_table IS
'the table that is being packed: 1 to 3 for a generation, 4 for idem_kept, 5 for idem_record';
COMMENT ON COLUMN idem_ring.packing_block IS
'the block of that table at which packing continues';
COMMENT ON COLUMN idem_ring.vacuum_after IS
'the first transaction whose deleted rows have yet to be vacuumed';
COMMENT ON COLUMN idem_ring.due_in IS
'time from the last run to the next step; negative while that is overdue';
COMMENT ON COLUMN idem_ring.configured_retention IS
'what idem_set_retention() stored; applies unless idem_inbox.retention is set';
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only an explicit idem_inbox.retention shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
SELECT pg_catalog.pg_extension_config_dump('idem_ring', '');

CREATE TRIGGER idem_invalidate
	AFTER INSERT OR DELETE OR TRUNCATE
	   OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
	FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();
-- Logical replication fires only row triggers, and only if enabled for it.
CREATE TRIGGER idem_invalidate_row
	AFTER INSERT OR UPDATE OR DELETE ON idem_ring
	FOR EACH ROW EXECUTE FUNCTION idem_invalidate();
ALTER TABLE idem_ring ENABLE REPLICA TRIGGER idem_invalidate_row;

-- A restore brings its own state, though maintenance may have come by first.
CREATE FUNCTION idem_replace_ring() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_replace_ring() IS
'trigger: a state that is inserted takes the place of the one that is there';
REVOKE ALL ON FUNCTION idem_replace_ring() FROM PUBLIC;

CREATE TRIGGER idem_replace_ring
	BEFORE INSERT OR UPDATE OF current, next_open, previous_sealed, look_in_kept ON idem_ring
	FOR EACH ROW EXECUTE FUNCTION idem_replace_ring();
ALTER TABLE idem_ring ENABLE ALWAYS TRIGGER idem_replace_ring;

--
-- Recent and unfinished records
--
-- Column order keeps a plain claim of a UUID at 64 bytes: fixed-width columns
-- first, and the nullable ones cost nothing when NULL.  With at most eight
-- columns, the null bitmap stays inside the 24-byte tuple header.
--
-- Maintenance vacuums after it has deleted rows.  Vacuuming or analyzing rows
-- that will soon be packed would only write WAL, and truncation locks out claims.
CREATE TABLE idem_record (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_record_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap WITH (autovacuum_vacuum_insert_threshold = -1,
				   autovacuum_analyze_threshold = 2000000000, vacuum_truncate = off);
COMMENT ON TABLE idem_record IS
'recent and unfinished records; read the view idem_inbox';
COMMENT ON COLUMN idem_record.completed_at IS
'infinity if the attempt was abandoned or the record forgotten';
COMMENT ON COLUMN idem_record.lease_until IS
'for an imported record, when it was imported';
SELECT pg_catalog.pg_extension_config_dump('idem_record', '');

CREATE INDEX idem_record_unfinished ON idem_record
	(consumer_id, received_at) WHERE completed_at IS NULL;

--
-- Packed records; see docs/storage.md
--
-- pg_dump orders tables by name, so a restore brings a segment's blocks and
-- filter before the segment, and all of them before idem_record.
--
CREATE TABLE idem_history_block (
	segment_id		int8 NOT NULL,
	first_hash		int8 NOT NULL,
	last_hash		int8 NOT NULL,
	written_by		xid NOT NULL,
	committed_by	xid NOT NULL,
	data			bytea NOT NULL,
	CONSTRAINT idem_history_block_pkey PRIMARY KEY (segment_id, last_hash)
) USING heap WITH (toast_tuple_target = 8160, autovacuum_vacuum_insert_threshold = -1);
COMMENT ON TABLE idem_history_block IS
'packed records, about a page of them per row; read the view idem_inbox';
SELECT pg_catalog.pg_extension_config_dump('idem_history_block', '');

CREATE TABLE idem_history_filter (
	segment_id		int8 NOT NULL,
	part			int4 NOT NULL,
	checksum		int4 NOT NULL,
	bits			bytea NOT NULL,
	CONSTRAINT idem_history_filter_pkey PRIMARY KEY (segment_id, part)
) USING heap WITH (toast_tuple_target = 8160, autovacuum_vacuum_insert_threshold = -1);
COMMENT ON TABLE idem_history_filter IS
'the Bloom filters of segments and their groups';
SELECT pg_catalog.pg_extension_config_dump('idem_history_filter', '');

CREATE TABLE idem_history_segment (
	segment_id		int8 CONSTRAINT idem_history_segment_pkey PRIMARY KEY,
	parent_id		int8,
	records			int8,
	filter_keys		int8 NOT NULL,
	lowest_id		int8 NOT NULL,
	highest_id		int8 NOT NULL,
	packed_at		timestamptz NOT NULL,
	highest_consumer int8,
	oldest			int8,
	newest			int8,
	bytes			int8,
	consumer_ids	int4[],
	consumer_oldest	int8[]
) USING heap;
COMMENT ON TABLE idem_history_segment IS
'the segments of history and, without records, their groups; read the view idem_segments';
COMMENT ON COLUMN idem_history_segment.packed_at IS
'all other times of the segment are stored as microseconds from this one';
SELECT pg_catalog.pg_extension_config_dump('idem_history_segment', '');

CREATE TRIGGER idem_invalidate
	AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON idem_history_segment
	FOR EACH STATEMENT EXECUTE FUNCTION idem_invalidate();
CREATE TRIGGER idem_invalidate_row
	AFTER INSERT OR UPDATE OR DELETE ON idem_history_segment
	FOR EACH ROW EXECUTE FUNCTION idem_invalidate();
ALTER TABLE idem_history_segment ENABLE REPLICA TRIGGER idem_invalidate_row;

CREATE VIEW idem_segments AS
	SELECT s.segment_id, s.parent_id AS group_id, s.packed_at, s.records, s.bytes,
		   pg_catalog.cardinality(s.consumer_ids) AS consumers,
		   c.elapsed OPERATOR(pg_catalog.-) (s.newest OPERATOR(pg_catalog.*) c.unit) AS min_age,
		   c.elapsed OPERATOR(pg_catalog.-) (s.oldest OPERATOR(pg_catalog.*) c.unit) AS max_age
	FROM idem_history_segment s
		 LEFT JOIN idem_ring r ON true,
		 LATERAL (VALUES (r.counted_at OPERATOR(pg_catalog.-) s.packed_at OPERATOR(pg_catalog.-) r.skipped,
						  '1 microsecond'::pg_catalog.interval)) c(elapsed, unit)
	WHERE s.records IS NOT NULL;
COMMENT ON VIEW idem_segments IS
'the segments of packed records: how many records and consumers each has, its size when it was written, the group it belongs to, and the ages of its records at the last maintenance run';
GRANT SELECT ON idem_segments TO pg_monitor;

--
-- What dumps and publishers of versions 1.0 and 1.1 refer to
--
CREATE SEQUENCE idem_departures;
COMMENT ON SEQUENCE idem_departures IS
'unused; dumps of older versions set it';
SELECT pg_catalog.pg_extension_config_dump('idem_departures', '');

CREATE TABLE idem_generation_1 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_1_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_generation_1 IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_1', '');
CREATE INDEX idem_generation_1_unfinished ON idem_generation_1
	(consumer_id, received_at) WHERE completed_at IS NULL;

CREATE TABLE idem_generation_2 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_2_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_generation_2 IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_2', '');
CREATE INDEX idem_generation_2_unfinished ON idem_generation_2
	(consumer_id, received_at) WHERE completed_at IS NULL;

CREATE TABLE idem_generation_3 (
	received_at		timestamptz NOT NULL,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer_id		int4 NOT NULL,
	attempt			int4,
	message_id		idem_message_id NOT NULL,
	fingerprint		bytea,
	detail			jsonb,
	CONSTRAINT idem_generation_3_pkey PRIMARY KEY (consumer_id, message_id)
) USING heap;
COMMENT ON TABLE idem_generation_3 IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_generation_3', '');
CREATE INDEX idem_generation_3_unfinished ON idem_generation_3
	(consumer_id, received_at) WHERE completed_at IS NULL;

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
COMMENT ON TABLE idem_kept IS
'records of older versions, until maintenance has packed them';
SELECT pg_catalog.pg_extension_config_dump('idem_kept', '');

CREATE FUNCTION idem_text_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_text_handler(internal) IS
'unused; dumps of older versions may grant it';
REVOKE ALL ON FUNCTION idem_text_handler(internal) FROM PUBLIC;

CREATE FUNCTION idem_filter_handler(internal) RETURNS index_am_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_filter_handler(internal) IS
'unused; dumps of older versions may grant it';
REVOKE ALL ON FUNCTION idem_filter_handler(internal) FROM PUBLIC;

--
-- Sessions must notice when a publisher of an older version starts to fill one
-- of its tables.  The rows of the first block are enough for that.
--
DO $$
DECLARE
	suffix pg_catalog.text;
BEGIN
	FOREACH suffix IN ARRAY ARRAY['generation_1', 'generation_2', 'generation_3', 'kept']
	LOOP
		EXECUTE pg_catalog.format('
			CREATE TRIGGER idem_invalidate_row AFTER INSERT ON idem_%1$s
				FOR EACH ROW WHEN (NEW.ctid OPERATOR(pg_catalog.<) ''(1,0)'')
				EXECUTE FUNCTION idem_invalidate();
			ALTER TABLE idem_%1$s ENABLE REPLICA TRIGGER idem_invalidate_row', suffix);
	END LOOP;
END
$$;

--
-- The view idem_inbox
--
-- A view whose output changes while a statement runs cannot be joined by an
-- index: PostgreSQL computes all of it first. So this promises not to, and for
-- the state of a lease either moment is right.
CREATE FUNCTION idem_clock() RETURNS timestamptz
	AS 'clock_timestamp' LANGUAGE internal STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_clock() IS
'the current time, for the view idem_inbox';

CREATE FUNCTION idem_records_handler() RETURNS fdw_handler
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION idem_records_handler() IS
'the foreign-data wrapper behind the view idem_inbox';
REVOKE ALL ON FUNCTION idem_records_handler() FROM PUBLIC;
CREATE FOREIGN DATA WRAPPER idem_records HANDLER idem_records_handler;
CREATE SERVER idem_records FOREIGN DATA WRAPPER idem_records;

CREATE FOREIGN TABLE idem_all_records (
	received_at		timestamptz,
	completed_at	timestamptz,
	lease_until		timestamptz,
	consumer		text COLLATE "C",
	attempt			int4,
	message_id		idem_id,
	fingerprint		bytea,
	detail			jsonb
) SERVER idem_records;
COMMENT ON FOREIGN TABLE idem_all_records IS
'the records in this database''s tables and history; read the view idem_inbox';

CREATE VIEW idem_inbox AS
	SELECT r.message_id,
		   r.consumer,
		   CASE
			   WHEN r.completed_at OPERATOR(pg_catalog.=) 'infinity'::pg_catalog.timestamptz THEN 'abandoned'
			   WHEN r.completed_at IS NOT NULL THEN 'completed'
			   WHEN r.lease_until OPERATOR(pg_catalog.>) idem_clock() THEN 'in_progress'
			   ELSE 'needs_reconciliation'
		   END AS state,
		   r.received_at,
		   CASE WHEN r.completed_at OPERATOR(pg_catalog.<) 'infinity'::pg_catalog.timestamptz THEN r.completed_at END AS completed_at,
		   r.attempt,
		   CASE WHEN r.completed_at IS NULL THEN r.lease_until END AS lease_until,
		   r.fingerprint,
		   CASE WHEN r.completed_at IS NOT NULL THEN r.detail END AS result
	FROM idem_all_records r;
COMMENT ON VIEW idem_inbox IS
'every record with its consumer''s name, and, as abandoned, the numbers of attempts that were given up; a condition on message_id avoids reading all of them';

--
-- Verifying history and its filters
--
CREATE FUNCTION idem_filter_rows(
	OUT generation int4, OUT state text, OUT bytes int8
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_rows() IS
'the size of history''s filters in bytes, as generation 2, which is ready if there are any; the other generations are off';
REVOKE ALL ON FUNCTION idem_filter_rows() FROM PUBLIC;

CREATE FUNCTION idem_filter_denies(
	generation int4, consumer text, message_id anycompatible
) RETURNS bool
	AS 'MODULE_PATHNAME', 'idem_filter_denies_sql'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_filter_denies(int4, text, anycompatible) IS
'for generation 2, whether the filters say that history has no record of the message; false for 1 and 3, and without history. Error: 22023 for another generation';
REVOKE ALL ON FUNCTION idem_filter_denies(int4, text, anycompatible) FROM PUBLIC;

CREATE FUNCTION idem_check(
	OUT relation text, OUT consumer_id int4, OUT message_id text, OUT problem text
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_check() IS
'reads all of history and reports missing or damaged rows, and records that a lookup would not find; no row means that all is well';
REVOKE ALL ON FUNCTION idem_check() FROM PUBLIC;

--
-- Claims in the transaction that does the work, and completing them
--
CREATE FUNCTION idem_claim(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim(anycompatible, text, bytea, interval) IS
'claims a message for a consumer in this transaction, which does the work; recorded as completed, since it commits only with the work. fingerprint: digest of the content, see idem_fingerprint(). max_wait: how long to wait for another open transaction that holds the message (0: not at all; NULL: as long as lock_timeout lets it). Errors: 22004 and 22023 for bad arguments, 42704 for an unknown consumer with idem_inbox.auto_register = off, 42501 for another owner''s consumer, 25006 when read-only, 40001 under SERIALIZABLE for a record the snapshot cannot see';
REVOKE ALL ON FUNCTION idem_claim(anycompatible, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_strict(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) IS
'claims a message as idem_claim() does, for a pipeline or batch that sends claim, work and COMMIT at once: returns claimed or raises, so that the server skips the rest. Errors: ID001 duplicate (acknowledge), ID002 busy, ID003 in progress (retry later), ID004 needs reconciliation, ID005 mismatch (dead-letter), 55000 if this transaction has claimed it before (redeliver), else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_strict(anycompatible, text, bytea, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_many(
	message_ids anycompatiblearray, consumer text,
	fingerprints bytea[] DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT message_id text, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) IS
'claims a batch of messages as idem_claim() would each; one row an element, in the order given; an id that comes twice is claimed, then a duplicate. Claims in key order, so that batches of one consumer that overlap do not deadlock while each transaction claims one. fingerprints: one an element, NULL where unknown. max_wait: for the whole call; 0 reports what others hold as busy. Errors: 22004 for a NULL element, naming its position, 2202E for arrays of several dimensions or of different lengths, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_many(anycompatiblearray, text, bytea[], interval) FROM PUBLIC;

CREATE FUNCTION idem_claims(
	OUT message_id text, OUT consumer text, OUT two_phase bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claims() IS
'the claims of this transaction in the order in which they were made; two_phase: by idem_begin()';
REVOKE ALL ON FUNCTION idem_claims() FROM PUBLIC;

CREATE FUNCTION idem_require_claim() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_require_claim() IS
'trigger, row or statement: refuses a write in a transaction that holds no claim of the consumers named as arguments (none: of any consumer), nor has taken over or completed one of their messages; catches work on a second connection. Error: 55000';
REVOKE ALL ON FUNCTION idem_require_claim() FROM PUBLIC;

CREATE FUNCTION idem_release(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_release(anycompatible, text) IS
'withdraws a one-transaction claim of this transaction, so that the message is processed when redelivered, and counts a failure in idem_failing; false if there is no such claim. Roll back the message''s work to a savepoint first. Errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_release(anycompatible, text) FROM PUBLIC;

-- An overload of idem_complete would make its name ambiguous in GRANT, so the
-- message id has a default instead.
CREATE TYPE idem_omitted AS ENUM ();
COMMENT ON TYPE idem_omitted IS
'internal: distinguishes an omitted argument from an explicit NULL';

CREATE FUNCTION idem_complete(
	message_id anycompatible DEFAULT NULL::idem_omitted, consumer text DEFAULT NULL,
	result jsonb DEFAULT NULL, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) IS
'completes the open claims of this transaction or, given a message id and a consumer, that claim or two-phase record; false if nothing was left to complete. result: stored for duplicates, see idem_result(). attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 for the wrong attempt, otherwise as idem_claim()';
REVOKE ALL ON FUNCTION idem_complete(anycompatible, text, jsonb, int4) FROM PUBLIC;

CREATE FUNCTION idem_finish(result jsonb DEFAULT NULL) RETURNS int4
	AS 'MODULE_PATHNAME', 'idem_complete_claims'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_finish(jsonb) IS
'completes the one-transaction claims of this transaction, stores the result with those that have none, and returns the number of claims. Errors: 42501 for a result with a claim of another role''s consumer';
REVOKE ALL ON FUNCTION idem_finish(jsonb) FROM PUBLIC;

--
-- Two-phase records, for side effects outside the database.  They are completed
-- with idem_complete(), like claims.
--
CREATE FUNCTION idem_begin(
	message_id anycompatible, consumer text,
	fingerprint bytea DEFAULT NULL, lease interval DEFAULT NULL,
	max_wait interval DEFAULT NULL,
	OUT outcome idem_outcome, OUT attempt int4
) RETURNS record
	AS 'MODULE_PATHNAME', 'idem_begin_attempt'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) IS
'phase one of a two-phase record, for a side effect outside the database: in progress once committed, and committed synchronously. attempt: the fencing token of the further calls, NULL unless claimed. lease: how long a redelivery is told in_progress (NULL: the consumer''s, else idem_inbox.lease). fingerprint, max_wait and errors: as idem_claim(). Call it in FROM: (idem_begin(...)).* calls it twice';
REVOKE ALL ON FUNCTION idem_begin(anycompatible, text, bytea, interval, interval) FROM PUBLIC;

CREATE FUNCTION idem_extend(
	message_id anycompatible, consumer text, lease interval, attempt int4 DEFAULT NULL
) RETURNS timestamptz
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_extend(anycompatible, text, interval, int4) IS
'heartbeat of a long side effect: the lease ends so long from now (NULL: the consumer''s lease, else idem_inbox.lease), by the server''s clock; returns when. Committed synchronously. attempt: the fencing token; NULL: not checked. Errors: P0002 without a record, 55000 if it is completed or at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_extend(anycompatible, text, interval, int4) FROM PUBLIC;

CREATE FUNCTION idem_takeover(
	message_id anycompatible, consumer text, lease interval DEFAULT NULL
) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover(anycompatible, text, interval) IS
'after an attempt''s lease ran out: exactly one caller gets the next attempt number, the fencing token of its further calls; the others, and a call without such an attempt, get NULL. Committed synchronously. lease: of the new attempt (NULL: the consumer''s, else idem_inbox.lease). Errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_takeover(anycompatible, text, interval) FROM PUBLIC;

CREATE FUNCTION idem_takeover_next(
	consumer text, how_many int4 DEFAULT 1, lease interval DEFAULT NULL,
	OUT message_id text, OUT attempt int4, OUT received_at timestamptz,
	OUT claimed_by jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_takeover_next(text, int4, interval) IS
'for a reconciler: takes over up to how_many half-done records whose lease ran out, oldest first, each for one caller, skipping what others hold; attempt: the fencing token, claimed_by: who left it half-done. Committed synchronously. lease: as in idem_takeover(). Errors: 22004 and 22023 for a bad how_many, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_takeover_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_abandon(
	message_id anycompatible, consumer text, attempt int4 DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_abandon(anycompatible, text, int4) IS
'the side effect certainly did not happen: gives the attempt up, so that the message can be claimed again, with the next number; false if there is none or it is completed. attempt: the fencing token; NULL: not checked. Errors: 55000 at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_abandon(anycompatible, text, int4) FROM PUBLIC;

--
-- Reading, importing and forgetting records
--
CREATE FUNCTION idem_seen(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_seen(anycompatible, text) IS
'whether a completed record of the message is committed; a cheap filter before idem_claim(), never a replacement for it. Waits up to 1 s for that commit to become durable, and returns false if it does not. Writes no rows; works on a hot standby';
REVOKE ALL ON FUNCTION idem_seen(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_status(
	message_id anycompatible, consumer text,
	OUT state text, OUT received_at timestamptz, OUT completed_at timestamptz,
	OUT attempt int4, OUT lease_until timestamptz, OUT fingerprint bytea,
	OUT result jsonb
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_status(anycompatible, text) IS
'the record of a message as one row, no row without a record: state completed, in_progress or needs_reconciliation, times, attempt (NULL: it has no number), lease and the stored result; or, as abandoned, the number that an attempt has left which was given up. Also on a hot standby';
REVOKE ALL ON FUNCTION idem_status(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_result(message_id anycompatible, consumer text) RETURNS jsonb
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_result(anycompatible, text) IS
'the result stored with a completed record, to answer a duplicate as the first was answered; NULL without one. Also on a hot standby';
REVOKE ALL ON FUNCTION idem_result(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_import(
	message_id anycompatible, consumer text,
	received_at timestamptz DEFAULT NULL, fingerprint bytea DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) IS
'brings a record of another inbox, as completed: SELECT idem_import(...) FROM old_inbox; true: brought, false: the message has a record already, which stays. Consumers need not stop; a claim of the message waits until the import commits. received_at: when the message was received (NULL or in the future: now); the record is kept for the retention from now on. Errors: 22008 if received_at is infinite, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_import(anycompatible, text, timestamptz, bytea) FROM PUBLIC;

CREATE FUNCTION idem_forget(message_id anycompatible, consumer text) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_forget(anycompatible, text) IS
'for the administrator: forgets the record, so that the message is processed again, with the next attempt''s number if it had one; false without a record';
REVOKE ALL ON FUNCTION idem_forget(anycompatible, text) FROM PUBLIC;

CREATE PROCEDURE idem_forget_many(
	consumer text,
	received_from timestamptz DEFAULT NULL, received_to timestamptz DEFAULT NULL,
	message_ids anycompatiblearray DEFAULT NULL::text[],
	two_phase bool DEFAULT false, dry_run bool DEFAULT false,
	INOUT records int8 DEFAULT NULL
)
	AS 'MODULE_PATHNAME' LANGUAGE C;
COMMENT ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) IS
'for the administrator: forgets finished records of a consumer, so that their messages are processed again: those received from received_from on and before received_to (NULL, or later: the call''s begin), of the messages named, if any are. In batches, each committed by itself, with a row in idem_resolution for each record; records: how many. two_phase: those with an attempt''s number, too; dry_run: only count. Errors: 22004 if both received_from and message_ids are NULL, 25001 in a transaction block unless it is a dry run, else as idem_claim()';
REVOKE ALL ON PROCEDURE idem_forget_many(text, timestamptz, timestamptz, anycompatiblearray, bool, bool, int8) FROM PUBLIC;

--
-- Deriving fingerprints and message ids from a message.  Revoking first gives
-- the same list of privileges as an update from 1.1.
--
CREATE FUNCTION idem_fingerprint(payload jsonb) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_jsonb'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(jsonb) IS
'16-byte digest (of SHA-256) of a payload, the same for any order of keys, any blanks and any spelling of a number';
REVOKE ALL ON FUNCTION idem_fingerprint(jsonb) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(jsonb) TO PUBLIC;

CREATE FUNCTION idem_fingerprint(payload text) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_text'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(text) IS
'16-byte digest (of SHA-256) of a payload, exact to the byte';
REVOKE ALL ON FUNCTION idem_fingerprint(text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(text) TO PUBLIC;

CREATE FUNCTION idem_fingerprint(payload bytea) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_bytea'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(bytea) IS
'16-byte digest (of SHA-256) of a payload, exact to the byte';
REVOKE ALL ON FUNCTION idem_fingerprint(bytea) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(bytea) TO PUBLIC;

CREATE FUNCTION idem_fingerprint(payload json) RETURNS bytea
	AS 'MODULE_PATHNAME', 'idem_fingerprint_json'
	LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_fingerprint(json) IS
'the fingerprint of the payload converted to jsonb';
REVOKE ALL ON FUNCTION idem_fingerprint(json) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_fingerprint(json) TO PUBLIC;

CREATE FUNCTION idem_cloudevent_id(cloudevent jsonb) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_cloudevent_id(jsonb) IS
'the message id of a CloudEvent: source and id as a JSON array, which together identify the event (CloudEvents 1.0, "id"). Error: 22023 if either is missing or empty';
REVOKE ALL ON FUNCTION idem_cloudevent_id(jsonb) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_cloudevent_id(jsonb) TO PUBLIC;

CREATE FUNCTION idem_short_id(id text) RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_short_id(text) IS
'an id that may be too long, such as a mail''s Message-ID: up to 1024 bytes as it is, else its digest (SHA-256). No two ids give one. Pass each call of a consumer the same: what the producer sent, shortened once';
REVOKE ALL ON FUNCTION idem_short_id(text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_short_id(text) TO PUBLIC;

--
-- Messages that a handler sends, stored until they are published
--
-- The table is normally empty, so vacuum would truncate it on every visit.  That
-- takes an exclusive lock, which stalls senders and cancels queries on standbys.
CREATE TABLE idem_outbox (
	stored_at	timestamptz NOT NULL,
	id			uuid NOT NULL,
	consumer_id	int4 NOT NULL,
	message_id	idem_id COLLATE "C" NOT NULL,
	destination	text NOT NULL,
	headers		jsonb,
	body		bytea NOT NULL,
	CONSTRAINT idem_outbox_pkey PRIMARY KEY (id)
) USING heap WITH (vacuum_truncate = off, toast.vacuum_truncate = off);
COMMENT ON TABLE idem_outbox IS
'messages stored by idem_send() and not yet deleted by idem_sent(), with the id of the claim that sent them; they never expire';
SELECT pg_catalog.pg_extension_config_dump('idem_outbox', '');

CREATE INDEX idem_outbox_claim ON idem_outbox (message_id, consumer_id, stored_at);

CREATE INDEX idem_outbox_age ON idem_outbox (consumer_id, stored_at);

CREATE FUNCTION idem_send(
	destination text, body bytea, headers jsonb DEFAULT NULL,
	message_id anycompatible DEFAULT NULL::text, consumer text DEFAULT NULL
) RETURNS uuid
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) IS
'stores an outgoing message under this transaction''s claim, stream position or completed attempt, and returns the id to publish it with after the commit. message_id, consumer: choose among several claims. Errors: 55000 without a claim, 21000 with several, 54000 for a body above 16 MB or headers above 1 MB';
REVOKE ALL ON FUNCTION idem_send(text, bytea, jsonb, anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent(message_id anycompatible, consumer text,
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 1;
COMMENT ON FUNCTION idem_unsent(anycompatible, text) IS
'the unsent messages stored under a message''s claim, in order, once their commit is durable; publish them before acknowledging, also on a duplicate';
REVOKE ALL ON FUNCTION idem_unsent(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_unsent_next(
	consumer text, how_many int4 DEFAULT 100, older_than interval DEFAULT '1 min',
	OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb,
	OUT message_id text, OUT stored_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100;
COMMENT ON FUNCTION idem_unsent_next(text, int4, interval) IS
'locks and returns a consumer''s oldest unsent messages, skipping those that another sweeper has locked and the later ones of the same claim; publish them and call idem_sent() before the commit';
REVOKE ALL ON FUNCTION idem_unsent_next(text, int4, interval) FROM PUBLIC;

CREATE FUNCTION idem_sent(ids uuid[]) RETURNS int4
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_sent(uuid[]) IS
'deletes messages that the broker has confirmed, and returns how many; unknown ids are ignored';
REVOKE ALL ON FUNCTION idem_sent(uuid[]) FROM PUBLIC;

--
-- What needs a person: quarantined deliveries, dead letters, expired leases
--
-- Deliveries with other content than their record's: one row a content. One
-- without a fingerprint is a message that was given up.
CREATE TABLE idem_quarantine (
	consumer_id		int4 NOT NULL,
	message_id		idem_id COLLATE "C" NOT NULL,
	fingerprint		bytea NOT NULL,
	known_fingerprint bytea NOT NULL,
	deliveries		int8 NOT NULL,
	first_at		timestamptz NOT NULL,
	last_at			timestamptz NOT NULL,
	delivered_to	jsonb NOT NULL,
	dismissed_at	timestamptz,
	CONSTRAINT idem_quarantine_pkey
		PRIMARY KEY (consumer_id, message_id, fingerprint)
) USING heap;
COMMENT ON TABLE idem_quarantine IS
'deliveries whose fingerprint differs from the record''s, counted, and messages that were given up, with an empty fingerprint; read idem_attention, settle with idem_resolve(). A row is deleted two retentions after it was settled';
SELECT pg_catalog.pg_extension_config_dump('idem_quarantine', '');

-- What people decided with idem_resolve().
CREATE TABLE idem_resolution (
	resolved_at	timestamptz NOT NULL,
	consumer	text COLLATE "C" NOT NULL,
	message_id	idem_id NOT NULL,
	action		text NOT NULL,
	changed		bool NOT NULL,
	role		name NOT NULL
) USING heap;
-- No key, but a subscription must find the rows that are deleted.
ALTER TABLE idem_resolution REPLICA IDENTITY FULL;
COMMENT ON TABLE idem_resolution IS
'decisions taken with idem_resolve(), and what idem_forget_many() forgot, by whom and when; kept for twice idem_inbox.retention';
SELECT pg_catalog.pg_extension_config_dump('idem_resolution', '');

CREATE FUNCTION idem_dead(
	message_id anycompatible, consumer text,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead(anycompatible, text, text, jsonb) IS
'gives a message up that fails every time: from the commit on it is a duplicate, to be acknowledged, and idem_attention lists it with the reason, until somebody settles it with idem_resolve(); false if it has a record already, which stays; reason and payload then go to its open mismatch, if any. payload: to process it later, if the broker will not have it any more. Errors: 22004 without a reason, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead(anycompatible, text, text, jsonb) FROM PUBLIC;

CREATE FUNCTION idem_dead_attempt(
	message_id anycompatible, consumer text, attempt int4,
	reason text, payload jsonb DEFAULT NULL
) RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) IS
'dead-letters a two-phase record whose side effect can never succeed; false if it is completed already. attempt: the fencing token. Errors: 22004 without a reason, P0002 without a record, 55000 at another attempt, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_dead_attempt(anycompatible, text, int4, text, jsonb) FROM PUBLIC;

CREATE VIEW idem_dead_letters AS
	SELECT q.message_id, c.name AS consumer,
		   d.letter OPERATOR(pg_catalog.->>) 'reason' AS error,
		   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
				THEN d.letter OPERATOR(pg_catalog.->) 'payload' END AS payload,
		   q.first_at AS since, q.dismissed_at AS settled_at
	FROM idem_quarantine q
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id,
		 pg_catalog.jsonb_array_elements(COALESCE(q.delivered_to OPERATOR(pg_catalog.->) 'earlier', '[]')
										 OPERATOR(pg_catalog.||) q.delivered_to) d(letter)
	WHERE q.delivered_to OPERATOR(pg_catalog.?) 'reason';
COMMENT ON VIEW idem_dead_letters IS
'dead letters, including those settled in the last two retentions; payload: only for roles that may read idem_quarantine; consumer: NULL once it is unregistered';

CREATE FUNCTION idem_resolve(message_id anycompatible, consumer text, action text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_resolve(anycompatible, text, text) IS
'a person''s decision on what idem_attention lists, recorded with role and time in idem_resolution: complete (the side effect happened), abandon (it certainly did not), forget (process the message again), dismiss (leave it at that: a delivery with other content, or a message that was given up); true if it changed anything. Errors: 22023 for another action, P0002 to complete without a record, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_resolve(anycompatible, text, text) FROM PUBLIC;

CREATE FUNCTION idem_attention_after() RETURNS interval
	AS 'MODULE_PATHNAME', 'idem_attention_after_interval'
	LANGUAGE C STABLE PARALLEL SAFE;
COMMENT ON FUNCTION idem_attention_after() IS
'the setting idem_inbox.attention_after';
REVOKE ALL ON FUNCTION idem_attention_after() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_attention_after() TO pg_monitor;

CREATE VIEW idem_attention AS
	WITH home AS (
		SELECT e.extnamespace::pg_catalog.regnamespace AS schema
		FROM pg_catalog.pg_extension e
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
	)
	SELECT CASE
			   WHEN r.lease_until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()
			   THEN 'in progress for long'
			   ELSE 'lease ran out'
		   END AS reason,
		   r.message_id::idem_id AS message_id,
		   c.name AS consumer,
		   r.received_at AS since,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) r.received_at AS age,
		   r.attempt,
		   NULL::int8 AS deliveries,
		   r.detail OPERATOR(pg_catalog.->>) 'role' AS role,
		   r.detail OPERATOR(pg_catalog.->>) 'application_name' AS application_name,
		   r.detail OPERATOR(pg_catalog.->>) 'client_addr' AS client_addr,
		   pg_catalog.format('SELECT %s.idem_resolve(%L, %L, ''complete''); -- or ''abandon'', if it certainly did not happen',
							 home.schema, r.message_id, c.name) AS resolve,
		   NULL::text AS error,
		   NULL::jsonb AS payload
	FROM (SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_record WHERE completed_at IS NULL
		  UNION ALL
		  SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_generation_1 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_generation_2 WHERE completed_at IS NULL
		  UNION ALL
		  SELECT consumer_id, message_id, received_at, lease_until, attempt, detail
		  FROM idem_generation_3 WHERE completed_at IS NULL) r
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) r.consumer_id
	WHERE r.lease_until IS NULL
	   OR r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
	   OR r.received_at OPERATOR(pg_catalog.+) idem_attention_after() OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
	UNION ALL
	SELECT CASE WHEN q.given_up THEN 'given up' ELSE 'mismatch' END,
		   q.message_id, c.name, q.first_at,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) q.first_at,
		   NULL, q.deliveries,
		   q.delivered_to OPERATOR(pg_catalog.->>) 'role',
		   q.delivered_to OPERATOR(pg_catalog.->>) 'application_name',
		   q.delivered_to OPERATOR(pg_catalog.->>) 'client_addr',
		   pg_catalog.format(CASE
								 WHEN q.delivered_to OPERATOR(pg_catalog.?) 'stream' THEN 'SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- to process it, publish it again first'
								 WHEN q.given_up THEN 'SELECT %s.idem_resolve(%L, %L, ''forget''); -- to process it when it is sent again; or ''dismiss'', to leave it at that'
								 ELSE 'SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- or ''forget'', to process the new content'
							 END,
							 home.schema, q.message_id, c.name),
		   q.delivered_to OPERATOR(pg_catalog.->>) 'reason',
		   CASE WHEN pg_catalog.has_table_privilege(q.tableoid, 'SELECT')
				THEN q.delivered_to OPERATOR(pg_catalog.->) 'payload' END
	FROM (SELECT tableoid, *, fingerprint OPERATOR(pg_catalog.=) '' AS given_up
		  FROM idem_quarantine) q
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) q.consumer_id
	WHERE q.dismissed_at IS NULL
	UNION ALL
	SELECT 'unsent', o.message_id, c.name, o.since,
		   pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) o.since,
		   NULL, NULL, NULL, NULL, NULL,
		   pg_catalog.format('SELECT %s.idem_resolve(%L, %L, ''dismiss''); -- deletes them; to publish them instead, see idem_unsent()',
							 home.schema, o.message_id, c.name),
		   NULL, NULL
	FROM (SELECT consumer_id, message_id, pg_catalog.min(stored_at) AS since
		  FROM idem_outbox
		  WHERE stored_at OPERATOR(pg_catalog.+) idem_attention_after() OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
		  GROUP BY consumer_id, message_id) o
		 CROSS JOIN home
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) o.consumer_id;
COMMENT ON VIEW idem_attention IS
'what a person should look at: attempts whose lease ran out, attempts in progress for longer than idem_inbox.attention_after, deliveries with other content, messages that were given up (error: why; payload: only for who may read idem_quarantine), unsent messages older than that setting; who claimed or delivered, as of then, and the call that resolves each';
GRANT SELECT ON idem_attention TO pg_monitor;

--
-- Ordered streams: one row per stream and consumer
--
-- The columns that change are adjacent, which keeps an update's WAL record
-- short.  The fillfactor leaves room for HOT updates.
CREATE TABLE idem_stream (
	stream_position	int8 NOT NULL,
	updated_at		timestamptz NOT NULL,
	consumer_id		int4 NOT NULL,
	stream			text COLLATE "C" NOT NULL,
	CONSTRAINT idem_stream_pkey PRIMARY KEY (consumer_id, stream)
) USING heap WITH (fillfactor = 70);
COMMENT ON TABLE idem_stream IS
'the last claimed position of each stream and consumer; read the view idem_streams';
SELECT pg_catalog.pg_extension_config_dump('idem_stream', '');

CREATE VIEW idem_streams AS
	SELECT s.stream, c.name AS consumer, s.stream_position, s.updated_at
	FROM idem_stream s
		 JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id;
COMMENT ON VIEW idem_streams IS
'the last claimed position of each stream and consumer, and when it last changed';
GRANT SELECT ON idem_streams TO pg_monitor;

CREATE FUNCTION idem_claim_position(
	stream text, stream_position int8, consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_position(text, int8, text, int8, interval) IS
'claims a position of an ordered stream in the transaction that does the work: claimed above the stored position, otherwise duplicate. after: the position that the caller saw before this one; out_of_order unless the stream has reached it. max_wait and errors: as idem_claim()';
REVOKE ALL ON FUNCTION idem_claim_position(text, int8, text, int8, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_position_strict(
	stream text, stream_position int8, consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) IS
'idem_claim_position() for pipelines: returns claimed or raises an error. Errors: ID001 duplicate (acknowledge), ID002 busy, ID006 out of order (retry later), 55000 instead of ID001 if this transaction has moved the stream (redeliver)';
REVOKE ALL ON FUNCTION idem_claim_position_strict(text, int8, text, int8, interval) FROM PUBLIC;

CREATE FUNCTION idem_claim_positions(
	stream text, stream_positions int8[], consumer text,
	after int8 DEFAULT NULL, max_wait interval DEFAULT NULL,
	OUT stream_position int8, OUT outcome idem_outcome
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) IS
'claims strictly ascending positions of one stream with a single write, and returns the outcome of each. after: the position before the first. Errors: 22023 if they do not ascend, 2202E for a multidimensional array, otherwise as idem_claim_position()';
REVOKE ALL ON FUNCTION idem_claim_positions(text, int8[], text, int8, interval) FROM PUBLIC;

CREATE FUNCTION idem_dead_position(
	stream text, stream_position int8, consumer text,
	reason text, payload jsonb DEFAULT NULL, after int8 DEFAULT NULL
) RETURNS idem_outcome
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) IS
'dead-letters a position that always fails. claimed: the stream moves past it, and idem_attention lists it as stream@position; duplicate, out_of_order: nothing changes. Errors: 22004 without a reason, otherwise as idem_claim_position()';
REVOKE ALL ON FUNCTION idem_dead_position(text, int8, text, text, jsonb, int8) FROM PUBLIC;

CREATE FUNCTION idem_position(stream text, consumer text) RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_position(text, text) IS
'the last claimed position of a stream, or NULL; resume reading after it. Works on a hot standby';
REVOKE ALL ON FUNCTION idem_position(text, text) FROM PUBLIC;

CREATE FUNCTION idem_import_position(stream text, stream_position int8, consumer text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_import_position(text, int8, text) IS
'for a migration: marks this position and all earlier ones as processed, without a claim. False if the stream has already reached it; never moves a stream back';
REVOKE ALL ON FUNCTION idem_import_position(text, int8, text) FROM PUBLIC;

CREATE FUNCTION idem_rewind(stream text, stream_position int8, consumer text)
	RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_rewind(text, int8, text) IS
'for the administrator: lets this position and all later ones be claimed again; 0 removes the stream. False if the stream has not reached the position. Recorded in idem_resolution';
REVOKE ALL ON FUNCTION idem_rewind(text, int8, text) FROM PUBLIC;

--
-- The manifest, in which each consumer states its name, number and retention
--
-- No key, so that no load into this table is ever rejected.
CREATE TABLE idem_manifest (
	stamp		int8 NOT NULL,
	kind		text NOT NULL,
	relation	text NOT NULL,
	consumer_id	int4,
	name		text,
	since		timestamptz,
	retention	interval,
	renew		bool,
	row_count	int8,
	hops		int4,
	adopted		bool
) USING heap;
ALTER TABLE idem_manifest REPLICA IDENTITY FULL;
COMMENT ON TABLE idem_manifest IS
'the name, id and retention of each consumer, and the retention of the inbox; shows whether a load agrees with idem_consumer. Written by the extension';
COMMENT ON COLUMN idem_manifest.kind IS
'state, or removed for a consumer that is gone but has left rows; other kinds are ignored';
COMMENT ON COLUMN idem_manifest.stamp IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.row_count IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.hops IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.adopted IS
'unused; dumps of version 1.1 have this column';
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', '');

CREATE INDEX idem_manifest_id ON idem_manifest (relation COLLATE "C", consumer_id);

CREATE INDEX idem_manifest_name ON idem_manifest (relation COLLATE "C", name COLLATE "C");

CREATE FUNCTION idem_note_consumer() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_note_consumer() IS
'trigger: applies a change of idem_consumer to idem_manifest';
REVOKE ALL ON FUNCTION idem_note_consumer() FROM PUBLIC;

CREATE TRIGGER idem_note_consumer AFTER UPDATE OR DELETE ON idem_consumer
	FOR EACH ROW EXECUTE FUNCTION idem_note_consumer();
CREATE TRIGGER idem_note_truncate AFTER TRUNCATE ON idem_consumer
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_consumer();
ALTER TABLE idem_consumer
	ENABLE ALWAYS TRIGGER idem_note_consumer,
	ENABLE ALWAYS TRIGGER idem_note_truncate;

CREATE FUNCTION idem_note_load() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_note_load() IS
'trigger: makes open sessions notice loaded rows';
REVOKE ALL ON FUNCTION idem_note_load() FROM PUBLIC;

-- Claims do not fire these triggers.
DO $$
DECLARE
	suffix pg_catalog.text;
BEGIN
	FOREACH suffix IN ARRAY ARRAY['ring', 'manifest', 'consumer', 'generation_1',
								  'generation_2', 'generation_3', 'kept', 'stream']
	LOOP
		EXECUTE pg_catalog.format('
			CREATE TRIGGER idem_note_load AFTER INSERT ON idem_%1$s
				FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
			ALTER TABLE idem_%1$s ENABLE ALWAYS TRIGGER idem_note_load', suffix);
	END LOOP;
END
$$;

CREATE FUNCTION idem_load_problem(OUT problem text, OUT hint text) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_load_problem() IS
'the first contradiction between idem_manifest and idem_consumer, for which a consumer is refused with 55000; NULL if there is none';
REVOKE ALL ON FUNCTION idem_load_problem() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_problem() TO pg_monitor;

CREATE FUNCTION idem_load_warning() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_load_warning() IS
'for idem_health(): a sign that idem_consumer was not loaded, or NULL';
REVOKE ALL ON FUNCTION idem_load_warning() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_warning() TO pg_monitor;

CREATE FUNCTION idem_accept_load() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_accept_load() IS
'continues with the loaded data as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. Also replaces damaged filters. False if there was nothing to accept. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
REVOKE ALL ON FUNCTION idem_accept_load() FROM PUBLIC;

--
-- Maintenance
--
CREATE FUNCTION idem_maintain() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_maintain() IS
'takes one maintenance step and says the last thing it did: vacuumed, merged, expired or packed; else waiting (something is due, but a transaction or a lock is in its way) or nothing. Does not wait; its locks last until the transaction ends. For servers that cannot preload the worker. Error: 25006 when read-only';
REVOKE ALL ON FUNCTION idem_maintain() FROM PUBLIC;

CREATE FUNCTION idem_pack() RETURNS int8
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_pack() IS
'packs every completed record now, except those that open transactions hold, and returns how many. Consumers need not stop. Error: 25006 when read-only';
REVOKE ALL ON FUNCTION idem_pack() FROM PUBLIC;

CREATE FUNCTION idem_next_step(
	OUT step text, OUT generation int4, OUT due_in interval,
	OUT older_than xid8, OUT snapshots bool
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_next_step() IS
'for the view idem_generation: the next step (pack, vacuum or expire), how long until it is due and, if it waits for snapshots, the transaction that they must see';
REVOKE ALL ON FUNCTION idem_next_step() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_next_step() TO pg_monitor;

--
-- The view idem_generation.  It calls no function but idem_next_step(), so that
-- its readers need no other grant.
--
CREATE VIEW idem_generation AS
	WITH ring AS (
		SELECT pg_catalog.max(r.due_in) AS due_in,
			   pg_catalog.max(r.opened_at) AS opened_at,
			   -- idem_set_retention() can create the row before maintenance has run.
			   pg_catalog.max(r.counted_at)
				   FILTER (WHERE r.retention IS NOT NULL OR r.configured_retention IS NULL) AS counted_at,
			   pg_catalog.max(r.retention) AS retention,
			   pg_catalog.max(r.configured_retention) AS configured_retention,
			   pg_catalog.max(r.paused) AS paused
		FROM idem_ring r
	), retention AS (
		-- The rule of maintenance/retention.c.
		SELECT c.retention, c.source
		FROM ring, pg_catalog.pg_settings s, LATERAL (VALUES
			(pg_catalog.make_interval(secs => s.setting::pg_catalog.int4), s.source, false),
			(ring.configured_retention, 'idem_set_retention', true),
			(GREATEST(ring.retention, (SELECT pg_catalog.max(f.retention) FROM idem_manifest f
									   WHERE f.relation OPERATOR(pg_catalog.=) 'idem_ring')), 'stored', true)
		) c(retention, source, is_stored)
		WHERE s.name OPERATOR(pg_catalog.=) 'idem_inbox.retention'
		  AND (NOT c.is_stored OR s.source OPERATOR(pg_catalog.=) 'default')
		  AND c.retention IS NOT NULL
		ORDER BY c.source OPERATOR(pg_catalog.<>) 'idem_set_retention', c.retention DESC, c.is_stored
		LIMIT 1
	), subscription AS (
		SELECT s.subname
		FROM pg_catalog.pg_extension e
			 JOIN pg_catalog.pg_subscription_rel r ON r.srrelid OPERATOR(pg_catalog.=) ANY (e.extconfig)
			 JOIN pg_catalog.pg_subscription s ON s.oid OPERATOR(pg_catalog.=) r.srsubid
			 JOIN pg_catalog.pg_database d ON d.oid OPERATOR(pg_catalog.=) s.subdbid
		WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox'
		  AND d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()
		ORDER BY s.subname
		LIMIT 1
	), pause AS (
		SELECT COALESCE((SELECT pg_catalog.format('the tables belong to subscription %I', s.subname)
						 FROM subscription s), ring.paused) COLLATE pg_catalog."default" AS reason
		FROM ring
	), member AS (
		SELECT 'idem_record'::pg_catalog.regclass AS name, 'current' AS role,
			   (SELECT pg_catalog.max(s.packed_at) FROM idem_segments s) AS last_packed_at,
			   NULL::pg_catalog.interval AS age,
			   pg_catalog.pg_stat_get_live_tuples('idem_record'::pg_catalog.regclass) AS records,
			   pg_catalog.pg_total_relation_size('idem_record') AS bytes
		UNION ALL
		SELECT 'idem_history_block', 'previous', pg_catalog.max(s.packed_at), pg_catalog.max(s.max_age),
			   pg_catalog.sum(s.records)::pg_catalog.int8,
			   pg_catalog.pg_total_relation_size('idem_history_block') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_filter') OPERATOR(pg_catalog.+)
			   pg_catalog.pg_total_relation_size('idem_history_segment')
		FROM idem_segments s
		HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0
		UNION ALL
		SELECT old.name, 'draining', NULL, NULL,
			   pg_catalog.pg_stat_get_live_tuples(old.name), pg_catalog.pg_total_relation_size(old.name)
		FROM (VALUES ('idem_generation_1'::pg_catalog.regclass), ('idem_generation_2'),
					 ('idem_generation_3'), ('idem_kept')) old(name)
		WHERE pg_catalog.pg_relation_size(old.name) OPERATOR(pg_catalog.>) 0
	), holder AS (
		SELECT pg_catalog.format('transaction of pid %s, open for %s', a.pid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.xact_start)) AS name,
			   pg_catalog.age(COALESCE(a.backend_xid, a.backend_xmin)) AS age,
			   a.backend_xid IS NULL AS only_snapshot,
			   a.xact_start AS since
		FROM pg_catalog.pg_stat_activity a
		WHERE a.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
		  AND (a.backend_xid IS NOT NULL OR a.backend_xmin IS NOT NULL)
		  -- A standby's feedback belongs to no database.
		  AND (a.datname OPERATOR(pg_catalog.=) pg_catalog.current_database() OR a.datid IS NULL)
		UNION ALL
		SELECT pg_catalog.format('prepared transaction %L, open for %s', p.gid,
								 pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) p.prepared)),
			   pg_catalog.age(p.transaction), false, p.prepared
		FROM pg_catalog.pg_prepared_xacts p
		WHERE p.database OPERATOR(pg_catalog.=) pg_catalog.current_database()
	)
	SELECT m.name AS relation,
		   m.role,
		   CASE m.role WHEN 'current' THEN COALESCE(m.last_packed_at, ring.opened_at) END AS opened_at,
		   CASE m.role WHEN 'previous' THEN m.last_packed_at END AS sealed_at,
		   CASE m.role WHEN 'current' THEN ring.counted_at OPERATOR(pg_catalog.-)
										   LEAST(ring.counted_at, COALESCE(m.last_packed_at, ring.opened_at))
					   ELSE m.age END AS age,
		   m.records AS rows_estimate,
		   m.bytes,
		   n.step AS next_step,
		   CASE
			   WHEN n.step IS NOT NULL AND pause.reason IS NOT NULL THEN
				   pg_catalog.format('paused: %s', pause.reason)
			   WHEN n.due_in OPERATOR(pg_catalog.>) '0'::pg_catalog.interval THEN
				   pg_catalog.format('age: due in %s', pg_catalog.date_trunc('second', n.due_in))
			   WHEN n.older_than IS NOT NULL THEN
				   COALESCE((SELECT h.name FROM holder h
							 WHERE n.snapshots OR NOT h.only_snapshot
							 ORDER BY h.age DESC, h.since LIMIT 1),
							pg_catalog.format('transactions older than %s', n.older_than))
			   WHEN n.step IS NOT NULL THEN
				   COALESCE((SELECT pg_catalog.format('lock held by pid %s', pg_catalog.min(l.pid))
							 FROM pg_catalog.pg_locks l
							 WHERE l.granted
							   AND l.mode OPERATOR(pg_catalog.~) '^(Share|ShareRowExclusive|Exclusive|AccessExclusive)Lock$'
							   AND l.locktype OPERATOR(pg_catalog.=) 'relation'
							   AND l.relation OPERATOR(pg_catalog.=) ANY (
								   SELECT pg_catalog.unnest(e.extconfig) FROM pg_catalog.pg_extension e
								   WHERE e.extname OPERATOR(pg_catalog.=) 'idem_inbox')
							   AND l.database OPERATOR(pg_catalog.=) (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database())
							   AND l.pid OPERATOR(pg_catalog.<>) pg_catalog.pg_backend_pid()
							 HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0),
							'the next maintenance run')
		   END AS waits_for,
		   CASE m.role WHEN 'current' THEN ring.counted_at END AS maintained_at,
		   m.name AS "table",
		   (SELECT pg_catalog.justify_hours(r.retention) FROM retention r) AS retention,
		   (SELECT r.source FROM retention r) AS retention_source,
		   pause.reason AS paused,
		   (SELECT s.subname FROM subscription s) AS subscription,
		   CASE WHEN n.step IS NOT NULL THEN GREATEST(OPERATOR(pg_catalog.-) ring.due_in, '0') END AS overdue
	FROM member m
		 CROSS JOIN ring
		 CROSS JOIN pause
		 LEFT JOIN idem_next_step() n ON m.role OPERATOR(pg_catalog.=) 'current';
COMMENT ON VIEW idem_generation IS
'where records are stored, with estimated rows and bytes. role: current (recent and unfinished records; this row also shows the next maintenance step and what it waits for), previous (packed history; age is that of its oldest record) or draining (a table of an older version that maintenance is emptying)';
COMMENT ON COLUMN idem_generation.overdue IS
'how long the next step has been waiting';
COMMENT ON COLUMN idem_generation."table" IS
'the same as relation, under its name in the first release';
COMMENT ON COLUMN idem_generation.retention IS
'the retention that maintenance applies with this session''s settings';
COMMENT ON COLUMN idem_generation.retention_source IS
'the source of idem_inbox.retention as in pg_settings, or else idem_set_retention, or stored if an earlier, longer setting is stored with the data';
COMMENT ON COLUMN idem_generation.paused IS
'why maintenance stands still until an operator acts; normally NULL';
COMMENT ON COLUMN idem_generation.subscription IS
'the subscription that writes the extension''s tables, if any';
GRANT SELECT ON idem_generation TO pg_monitor;

--
-- Counters in shared memory
--
CREATE FUNCTION idem_stats_rows(
	OUT consumer_id int4,
	OUT claimed int8, OUT rolled_back int8, OUT duplicate int8, OUT busy int8,
	OUT in_progress int8, OUT needs_reconciliation int8, OUT mismatch int8,
	OUT waits int8, OUT waited_ms float8,
	OUT completed int8, OUT taken_over int8, OUT abandoned int8,
	OUT expired int8, OUT last_claim timestamptz, OUT since timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem_stats_rows() IS
'the counters behind the view idem_stats, by the consumer''s number';
REVOKE ALL ON FUNCTION idem_stats_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_stats_rows() TO pg_monitor;

CREATE VIEW idem_stats AS
	SELECT c.name AS consumer,
		   s.claimed, s.rolled_back, s.duplicate, s.busy, s.in_progress,
		   s.needs_reconciliation, s.mismatch, s.waits, s.waited_ms,
		   s.completed, s.taken_over, s.abandoned, s.expired,
		   s.last_claim, s.since
	FROM idem_stats_rows() s
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id
	WHERE c.name IS NOT NULL OR s.consumer_id IS NULL;
COMMENT ON VIEW idem_stats IS
'counters per consumer of this database, since the server''s start or idem_stats_reset(). Empty unless the library is in shared_preload_libraries. claimed: committed claims; rolled_back: claims that were not; duplicate to mismatch: answers given; waits, waited_ms: for other open transactions; completed, taken_over, abandoned: of two-phase records; expired: records that maintenance has deleted. A transaction counts when it ends, a prepared one when it is prepared. consumer NULL: all that found no place in idem_inbox.max_consumers, of all databases';
GRANT SELECT ON idem_stats TO pg_monitor;

-- idem_stats_rows() cannot gain a column without breaking its callers.
CREATE FUNCTION idem_stream_stats_rows(OUT consumer_id int4, OUT out_of_order int8)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem_stream_stats_rows() IS
'the counters behind the view idem_stream_stats';
REVOKE ALL ON FUNCTION idem_stream_stats_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_stream_stats_rows() TO pg_monitor;

CREATE VIEW idem_stream_stats AS
	SELECT c.name AS consumer, s.out_of_order
	FROM idem_stream_stats_rows() s
		 LEFT JOIN idem_consumer c ON c.consumer_id OPERATOR(pg_catalog.=) s.consumer_id
	WHERE c.name IS NOT NULL OR s.consumer_id IS NULL;
COMMENT ON VIEW idem_stream_stats IS
'out_of_order outcomes per consumer; collected and reset with idem_stats, which counts the other outcomes';
GRANT SELECT ON idem_stream_stats TO pg_monitor;

CREATE FUNCTION idem_failing_rows(
	OUT consumer text, OUT message_id idem_message_id,
	OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL SAFE;
COMMENT ON FUNCTION idem_failing_rows() IS
'the list behind the view idem_failing';
REVOKE ALL ON FUNCTION idem_failing_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_failing_rows() TO pg_monitor;

CREATE VIEW idem_failing AS
	SELECT f.consumer, f.message_id::idem_id AS message_id, f.times, f.first_at, f.last_at
	FROM idem_failing_rows() f;
COMMENT ON VIEW idem_failing IS
'messages whose claims were rolled back, and not committed since: times, first and last. A handler that always fails shows here. Empty unless the library is in shared_preload_libraries; the idem_inbox.max_failing messages that failed most often, since the server''s start or idem_stats_reset()';
GRANT SELECT ON idem_failing TO pg_monitor;

CREATE FUNCTION idem_failures(
	message_id anycompatible, consumer text,
	OUT times int8, OUT first_at timestamptz, OUT last_at timestamptz
) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_failures(anycompatible, text) IS
'how often claims of a message were rolled back since the last that was committed, and when; one row, 0 if none is known: see idem_failing for what is. For a handler that has failed, after its ROLLBACK, to decide about idem_dead(). Errors: 55000 unless the library is in shared_preload_libraries, else as idem_claim()';
REVOKE ALL ON FUNCTION idem_failures(anycompatible, text) FROM PUBLIC;

CREATE FUNCTION idem_stats_reset(consumer text DEFAULT NULL) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_stats_reset(text) IS
'counts from zero for a consumer, or with NULL for all of this database, and forgets its rows of idem_failing. Errors: 42501 for another owner''s consumer, and for all of them to others than the extension''s owner, 42704 for an unknown consumer';
REVOKE ALL ON FUNCTION idem_stats_reset(text) FROM PUBLIC;

--
-- Storing the retention with the data
--
CREATE FUNCTION idem_set_retention(retention interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	override record;
BEGIN
	IF retention IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'retention must not be null';
	ELSIF retention NOT BETWEEN '1 second' AND '68 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'retention must be between 1 second and 68 years';
	END IF;

	-- The lock is the one that maintenance takes.
	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring SET configured_retention = $1$q$, home)
	USING retention;

	-- Loading the library defines the setting.
	EXECUTE format('SELECT %s.idem_version()', home);

	-- A value for the database may be newer than this session.
	FOR override IN
		SELECT current_setting(name) AS value, source FROM pg_settings
		WHERE name = 'idem_inbox.retention' AND source NOT IN ('default', 'database')
		  AND setting::interval <> retention
		UNION ALL
		SELECT substr(item, strpos(item, '=') + 1), 'database'
		FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) item
		WHERE d.datname = current_database() AND s.setrole = 0
		  AND starts_with(item, 'idem_inbox.retention=')
		LIMIT 1
	LOOP
		RAISE WARNING 'the setting idem_inbox.retention overrides the stored retention'
		USING DETAIL = format('It is %s (source: %s).', override.value, override.source),
			  HINT = 'Reset the setting.';
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_set_retention(interval) IS
'stores how long records are kept at least; the setting idem_inbox.retention overrides it';
REVOKE ALL ON FUNCTION idem_set_retention(interval) FROM PUBLIC;

--
-- For the test suites of applications.  extconfig lists the extension's tables;
-- all but three of them hold data about messages.
--
CREATE FUNCTION idem_reset() RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	member regclass;
BEGIN
	-- This keeps maintenance from moving records between the tables.
	EXECUTE format('LOCK TABLE %s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE', home);

	-- TRUNCATE would wait for every idle transaction that has read the inbox.
	FOR member IN
		SELECT c.oid FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
		WHERE e.extname = 'idem_inbox' AND c.relkind = 'r'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
	LOOP
		EXECUTE format('DELETE FROM %s', member);
	END LOOP;
	EXECUTE format('SELECT %s.idem_stats_reset(NULL::text)', home);
END
$$;
COMMENT ON FUNCTION idem_reset() IS
'for tests: deletes the messages of all consumers and resets the counters; consumers, retention and grants stay';
REVOKE ALL ON FUNCTION idem_reset() FROM PUBLIC;

CREATE FUNCTION idem_age(age interval) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	command text;
BEGIN
	IF age IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'age must not be null';
	ELSIF age NOT BETWEEN '0' AND '1000 years' THEN
		RAISE invalid_parameter_value USING MESSAGE = 'age must be between 0 and 1000 years';
	END IF;

	-- As everywhere, a day is 24 hours and a month 30 days; epoch counts 365.25 a year.
	age := make_interval(secs => extract(epoch FROM age) - extract(year FROM age) * 5.25 * 86400);

	EXECUTE format($q$
		LOCK TABLE %1$s.idem_ring IN SHARE UPDATE EXCLUSIVE MODE;
		INSERT INTO %1$s.idem_ring SELECT WHERE NOT EXISTS (SELECT FROM %1$s.idem_ring);
		UPDATE %1$s.idem_ring
		SET current_age = current_age + $1,
			previous_age = previous_age + $1,
			turned_at = ARRAY(SELECT t - $1 FROM unnest(COALESCE(NULLIF(turned_at, '{}'), ARRAY[clock_timestamp()])) t),
			turned_skipped = COALESCE(NULLIF(turned_skipped, '{}'), ARRAY[skipped])$q$, home)
	USING age;

	FOR command IN
		SELECT format('UPDATE %s SET %s', c.oid::regclass,
					  string_agg(format('%1$I = %1$I - $1', a.attname), ', '))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig)
			 JOIN pg_attribute a ON a.attrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		  AND c.relname NOT IN ('idem_consumer', 'idem_ring', 'idem_manifest')
		  AND a.atttypid = 'timestamptz'::regtype AND a.attgenerated = ''
		GROUP BY c.oid
	LOOP
		EXECUTE command USING age;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_age(interval) IS
'for tests: makes everything stored that much older, leases included; idem_maintain() then expires what is due';
REVOKE ALL ON FUNCTION idem_age(interval) FROM PUBLIC;

--
-- The checks of idem_health() that read the inbox's state.  A check returns one
-- row per finding.  The schema is looked up on each call, as it can be renamed.
--
CREATE FUNCTION idem_health_maintenance()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	ring record;
	tolerance interval;
	preloaded bool;
	worker_on bool;
BEGIN
	EXECUTE format($q$
		SELECT max(maintained_at) AS maintained_at, max(paused) AS paused,
			   max(subscription) AS subscription, max(waits_for) AS waits_for,
			   max(overdue) AS overdue
		FROM %s.idem_generation$q$, home) INTO ring;

	IF ring.paused IS NOT NULL THEN
		detail := format('Maintenance is paused: %s.', rtrim(ring.paused, '.'));
		IF ring.subscription IS NULL THEN
			hint := format('SELECT %s.idem_maintain(); -- once the ring check is ok', home);
		ELSE
			SELECT format('ALTER SUBSCRIPTION %I ENABLE; -- after a cutover, drop it instead', s.subname)
			INTO hint
			FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
			WHERE d.datname = current_database() AND s.subname = ring.subscription
			  AND NOT s.subenabled;
		END IF;
		status := CASE WHEN hint IS NULL THEN 'ok' ELSE 'warning' END;
		RETURN NEXT;
		RETURN;
	END IF;

	-- Reading the view has loaded the library, which defines these settings.
	tolerance := 10 * current_setting('idem_inbox.naptime')::interval;
	worker_on := current_setting('idem_inbox.worker');
	preloaded := current_setting('idem_inbox.max_consumers', true) IS NOT NULL;

	status := 'ok';
	detail := concat_ws(' ',
		COALESCE('Maintenance last ran at ' || date_trunc('second', ring.maintained_at) || '.',
				 'Maintenance has never run.'),
		CASE
			WHEN pg_is_in_recovery() THEN 'It runs on the primary only.'
			WHEN NOT preloaded THEN 'Without idem_inbox in shared_preload_libraries, a scheduler must call idem_maintain().'
			WHEN NOT worker_on THEN 'With idem_inbox.worker off, a scheduler must call idem_maintain().'
		END);
	IF ring.maintained_at IS NULL OR ring.maintained_at < clock_timestamp() - tolerance THEN
		status := 'warning';
		hint := concat_ws(E'\n',
			CASE WHEN preloaded AND NOT worker_on
				 THEN E'ALTER SYSTEM SET idem_inbox.worker = on;\nSELECT pg_reload_conf();' END,
			format('SELECT %s.idem_maintain();', home));
	ELSIF ring.overdue > tolerance AND ring.waits_for ~ '^(prepared |transaction|lock )' THEN
		status := 'warning';
		detail := format('The next step is %s overdue and waits for: %s.',
						 justify_hours(date_trunc('second', ring.overdue)), ring.waits_for);
		hint := COALESCE(
			'SELECT pg_terminate_backend(' ||
				substring(ring.waits_for FROM '^(?:transaction of|lock held by) pid ([0-9]+)') ||
				', 60000); -- rolls back that session''s transaction',
			(SELECT format('ROLLBACK PREPARED %L; -- or COMMIT PREPARED, as its coordinator decided', gid)
			 FROM pg_prepared_xacts
			 WHERE starts_with(ring.waits_for, format('prepared transaction %L,', gid))
			 LIMIT 1),
			'SELECT slot_name, active, xmin FROM pg_replication_slots WHERE xmin IS NOT NULL;');
	END IF;
	RETURN NEXT;
END
$$;
COMMENT ON FUNCTION idem_health_maintenance() IS
'for idem_health(): whether maintenance runs and makes progress';
REVOKE ALL ON FUNCTION idem_health_maintenance() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_maintenance() TO pg_monitor;

CREATE FUNCTION idem_health_retention()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	retention interval;
	source text;
	set_retention text := 'SELECT %s.idem_set_retention(%L);';
	reset_setting text;
BEGIN
	EXECUTE format('SELECT retention, retention_source FROM %s.idem_generation LIMIT 1', home)
	INTO retention, source;
	reset_setting := CASE source
		WHEN 'database' THEN format('ALTER DATABASE %I RESET idem_inbox.retention; ', current_database())
		WHEN 'configuration file' THEN E'ALTER SYSTEM RESET idem_inbox.retention; -- or edit the file\nSELECT pg_reload_conf(); '
	END;

	status := 'warning';
	detail := format('The retention is %s (source: %s).', retention, source);
	IF source = 'stored' THEN
		detail := detail || ' idem_inbox.retention is no longer set; a restore may have lost other settings too.';
		hint := format(set_retention, home, retention);
	ELSIF retention < '1 hour' THEN
		detail := detail || ' That is under an hour; a number without a unit means seconds.';
		hint := concat(reset_setting, format(set_retention, home, '14 days'), ' -- or your longest redelivery delay');
	ELSE
		status := 'ok';
	END IF;
	RETURN NEXT;

	-- Unless the library is loaded, ALTER DATABASE and ALTER ROLE accept any name and value.
	RETURN QUERY
		SELECT 'warning', format('The setting %s = %L is not valid, and is ignored.', m[1], m[2]),
			   format('ALTER ROLE %s%s RESET %s;', COALESCE(NULLIF(s.setrole, 0)::regrole::text, 'ALL'),
					  ' IN DATABASE ' || quote_ident(d.datname), quote_ident(m[1]))
		FROM pg_db_role_setting s
			 LEFT JOIN pg_database d ON d.oid = s.setdatabase,
			 unnest(s.setconfig) item,
			 regexp_match(item, '^(idem_inbox[.][^=]*)=(.*)') m,
			 regexp_match(m[2], '^ *[+]?([0-9]+[.]?[0-9]*) *(us|ms|s|min|h|d)? *$') value
		WHERE (s.setdatabase = 0 OR d.datname = current_database())
		  AND CASE m[1]
				  WHEN 'idem_inbox.retention' THEN
					  round(value[1]::numeric * extract(epoch FROM ('1' || COALESCE(value[2], 's'))::interval))
					  BETWEEN 1 AND 2147483647 IS NOT TRUE
				  ELSE m IS NOT NULL AND m[1] NOT IN (SELECT name FROM pg_settings)
			  END;

	IF has_table_privilege('pg_file_settings', 'SELECT') AND
	   has_function_privilege('pg_show_all_file_settings()', 'EXECUTE') THEN
		RETURN QUERY
			SELECT 'warning', format('The setting %s = %L is not valid, and is ignored.', f.name, f.setting),
				   format('-- Correct line %s of %s, and reload.', f.sourceline, f.sourcefile)
			FROM pg_file_settings f
			WHERE f.name = 'idem_inbox.retention' AND f.error IS NOT NULL;
	END IF;
END
$$;
COMMENT ON FUNCTION idem_health_retention() IS
'for idem_health(): the retention in force and its source, and settings that are ignored';
REVOKE ALL ON FUNCTION idem_health_retention() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_retention() TO pg_monitor;

CREATE FUNCTION idem_health_ring()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT 'error', 'The inbox is only partly loaded: ' || problem || '. ' || hint, $1
		FROM %s.idem_load_problem() WHERE problem IS NOT NULL$q$, home)
	USING format('SELECT %s.idem_accept_load(); -- only if the load cannot be repeated: messages may be processed twice', home);

	-- Grants made for version 1.1 lack this function.
	IF NOT FOUND AND has_function_privilege(home || '.idem_load_warning()', 'EXECUTE') THEN
		RETURN QUERY EXECUTE format($q$
			SELECT 'warning', 'A load may have failed: ' || warning || '.', $1
			FROM %s.idem_load_warning() warning WHERE warning IS NOT NULL$q$, home)
		USING format('SELECT %s.idem_accept_load(); -- only if the load cannot be repeated', home);
	END IF;

	RETURN QUERY
		SELECT 'warning',
			   format('Subscription %I copies part of the inbox, but not %s.', min(s.subname),
					  string_agg(c.relname, ', ' ORDER BY c.relname) FILTER (WHERE r.srrelid IS NULL)),
			   format('ALTER SUBSCRIPTION %I REFRESH PUBLICATION; -- after adding them on the publisher',
					  min(s.subname))
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 LEFT JOIN (pg_subscription_rel r
						JOIN pg_subscription s ON s.oid = r.srsubid
						JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database())
			   ON r.srrelid = c.oid
		WHERE e.extname = 'idem_inbox'
		HAVING count(r.srrelid) NOT IN (0, count(*));
END
$$;
COMMENT ON FUNCTION idem_health_ring() IS
'for idem_health(): tables that are missing or in conflict after a load';
REVOKE ALL ON FUNCTION idem_health_ring() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_ring() TO pg_monitor;

CREATE FUNCTION idem_version() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION idem_version() IS
'the version of the loaded library; extversion in pg_extension is that of the SQL objects';
REVOKE ALL ON FUNCTION idem_version() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_version() TO pg_monitor;

CREATE FUNCTION idem_health_version()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	objects text := (SELECT extversion FROM pg_extension WHERE extname = 'idem_inbox');
	library text;
	objects_number int4[];
	library_number int4[];
BEGIN
	EXECUTE format('SELECT %s.idem_version()', home) INTO library;
	objects_number := regexp_match(objects, '^([0-9]+)\.([0-9]+)');
	library_number := regexp_match(library, '^([0-9]+)\.([0-9]+)');

	status := 'ok';
	detail := format('The SQL objects are version %s, and the library is version %s.', objects, library);
	IF objects_number < library_number THEN
		status := 'warning';
		hint := 'ALTER EXTENSION idem_inbox UPDATE;';
	ELSIF objects_number > library_number THEN
		status := 'error';
		hint := format('SELECT %s.idem_version(); -- after installing the new library and restarting the server', home);
	END IF;
	RETURN NEXT;
END
$$;
COMMENT ON FUNCTION idem_health_version() IS
'for idem_health(): whether the SQL objects match the library';
REVOKE ALL ON FUNCTION idem_health_version() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_version() TO pg_monitor;

--
-- The checks of idem_health() that read only the system catalogs.  extconfig
-- lists all of the extension's tables and sequences.
--
CREATE FUNCTION idem_index_rows(
	OUT relation regclass, OUT name text, OUT required bool, OUT statement text,
	OUT redefined bool
) RETURNS SETOF record
	AS 'MODULE_PATHNAME' LANGUAGE C STABLE PARALLEL SAFE ROWS 20;
COMMENT ON FUNCTION idem_index_rows() IS
'for idem_health(): the indexes that should exist, and the statements that create them';
REVOKE ALL ON FUNCTION idem_index_rows() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_index_rows() TO pg_monitor;

CREATE FUNCTION idem_health_indexes()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
BEGIN
	RETURN QUERY EXECUTE format($q$
		SELECT CASE WHEN x.required THEN 'error' ELSE 'warning' END,
			   'Index ' || x.name || CASE WHEN i.indexrelid IS NULL THEN ' is missing.'
										  WHEN x.redefined THEN ' has the wrong definition.'
										  ELSE ' is not valid.' END,
			   CASE WHEN i.indexrelid IS NULL THEN x.statement
					WHEN x.redefined THEN
						'BEGIN; ' ||
						COALESCE('ALTER TABLE ' || x.relation || ' DROP CONSTRAINT ' || quote_ident(k.conname),
								 'DROP INDEX ' || i.indexrelid::regclass) ||
						'; ' || x.statement || ' COMMIT;'
					ELSE 'REINDEX INDEX ' || i.indexrelid::regclass || ';' END
		FROM %s.idem_index_rows() x
			 LEFT JOIN pg_class c ON c.relname = x.name::name AND c.relnamespace = $1
			 LEFT JOIN pg_index i ON i.indexrelid = c.oid AND i.indrelid = x.relation
			 LEFT JOIN pg_constraint k ON k.conrelid = i.indrelid AND k.conindid = i.indexrelid
									  AND k.contype <> 'f'
		WHERE i.indisvalid IS NOT TRUE OR x.redefined$q$, home)
	USING home;

	RETURN QUERY
		SELECT 'warning',
			   format('Index %I is left over from a failed REINDEX CONCURRENTLY.', c.relname),
			   format('DROP INDEX CONCURRENTLY %s;', c.oid::regclass)
		FROM pg_extension e
			 JOIN pg_index i ON i.indrelid = ANY (e.extconfig)
			 JOIN pg_class c ON c.oid = i.indexrelid
		WHERE e.extname = 'idem_inbox' AND NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$'
		  AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index p
						  WHERE p.datname = current_database() AND p.relid = i.indrelid);
END
$$;
COMMENT ON FUNCTION idem_health_indexes() IS
'for idem_health(): missing, invalid and redefined indexes';
REVOKE ALL ON FUNCTION idem_health_indexes() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_indexes() TO pg_monitor;

CREATE FUNCTION idem_health_triggers()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'warning',
		   format('Trigger %I on %I %s.', t.tgname, c.relname,
				  CASE t.tgenabled WHEN 'D' THEN 'is disabled'
								   WHEN 'O' THEN 'does not fire during replication'
								   ELSE 'fires only during replication' END),
		   format('ALTER TABLE %s %s TRIGGER %I;', c.oid::regclass,
				  CASE installed.mode WHEN 'O' THEN 'ENABLE'
									  WHEN 'R' THEN 'ENABLE REPLICA'
									  ELSE 'ENABLE ALWAYS' END,
				  t.tgname)
	FROM pg_extension e
		 JOIN pg_class c ON c.oid = ANY (e.extconfig)
		 JOIN pg_trigger t ON t.tgrelid = c.oid,
		 LATERAL (SELECT CASE t.tgname
							 WHEN 'idem_invalidate' THEN 'O'
							 WHEN 'idem_invalidate_row' THEN 'R'
							 WHEN 'idem_note_consumer' THEN 'A'
							 WHEN 'idem_note_load' THEN 'A'
							 WHEN 'idem_note_truncate' THEN 'A'
							 WHEN 'idem_replace_ring' THEN 'A'
						 END::"char") installed(mode)
	WHERE e.extname = 'idem_inbox' AND t.tgenabled <> installed.mode AND t.tgenabled <> 'A'
$$;
COMMENT ON FUNCTION idem_health_triggers() IS
'for idem_health(): triggers that are disabled, or that pg_restore --disable-triggers has reset';
REVOKE ALL ON FUNCTION idem_health_triggers() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_triggers() TO pg_monitor;

CREATE FUNCTION idem_health_publications()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH member AS (
		SELECT p.pubname, c.oid::regclass::text AS relation, c.relreplident,
			   EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary) AS has_key,
			   p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AS all_operations,
			   p.puballtables OR n.oid IS NOT NULL OR r.oid IS NOT NULL AS published,
			   n.oid IS NULL AND (r.prqual IS NOT NULL OR r.prattrs IS NOT NULL) AS filtered
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relkind = 'r'
			 CROSS JOIN pg_publication p
			 LEFT JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = c.relnamespace
			 LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
		WHERE e.extname = 'idem_inbox'
	), publication AS (
		SELECT pubname, all_operations,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE NOT published) AS missing,
			   string_agg(relation, ', ' ORDER BY relation) FILTER (WHERE filtered) AS filtered
		FROM member
		GROUP BY pubname, all_operations
		HAVING bool_or(published)
	)
	SELECT 'warning', format('Publication %I lacks %s.', pubname, missing),
		   format('ALTER PUBLICATION %I ADD TABLE %s; -- then refresh its subscriptions', pubname, missing)
	FROM publication WHERE missing IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I has a row filter or column list on %s.', pubname, filtered),
		   format('BEGIN; ALTER PUBLICATION %1$I DROP TABLE %2$s; ALTER PUBLICATION %1$I ADD TABLE %2$s; COMMIT; -- then copy the inbox to its subscribers again',
				  pubname, filtered)
	FROM publication WHERE filtered IS NOT NULL
	UNION ALL
	SELECT 'warning', format('Publication %I does not publish all operations.', pubname),
		   format('ALTER PUBLICATION %I SET (publish = %L); -- then copy the inbox to its subscribers again',
				  pubname, 'insert, update, delete, truncate')
	FROM publication WHERE NOT all_operations
	UNION ALL
	SELECT DISTINCT 'error', format('%s is published but has no replica identity.', relation),
		   format('ALTER TABLE %s REPLICA IDENTITY %s;', relation,
				  CASE WHEN has_key THEN 'DEFAULT' ELSE 'FULL' END)
	FROM member WHERE published AND (relreplident = 'n' OR (relreplident = 'd' AND NOT has_key))
$$;
COMMENT ON FUNCTION idem_health_publications() IS
'for idem_health(): publications that contain only part of the inbox, or a table without a replica identity';
REVOKE ALL ON FUNCTION idem_health_publications() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_publications() TO pg_monitor;

CREATE FUNCTION idem_health_privileges()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH writer AS (
		SELECT COALESCE(quote_ident(r.rolname), 'PUBLIC') AS grantee,
			   CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
			   string_agg(DISTINCT a.privilege_type, ', ') AS privileges,
			   string_agg(DISTINCT c.oid::regclass::text, ', ') AS relations
		FROM pg_extension e
			 JOIN pg_class c ON c.oid = ANY (e.extconfig),
			 LATERAL (SELECT c.relacl
					  UNION ALL
					  SELECT attacl FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped) acl(items),
			 aclexplode(acl.items) a
			 LEFT JOIN pg_roles r ON r.oid = a.grantee
		WHERE e.extname = 'idem_inbox' AND a.grantee <> c.relowner
		  AND a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER', 'USAGE')
		GROUP BY 1, 2
	)
	SELECT 'warning', format('Role %s may write to %s.', grantee, relations),
		   format('REVOKE %s ON %s %s FROM %s CASCADE;', privileges, kind, relations, grantee)
	FROM writer
	UNION ALL
	SELECT 'warning', format('Role %I may write to all tables through pg_write_all_data.', r.rolname),
		   format('REVOKE pg_write_all_data FROM %I;', r.rolname)
	FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
	WHERE m.roleid = 'pg_write_all_data'::regrole AND NOT r.rolsuper
	UNION ALL
	SELECT 'warning',
		   format('Row security is enabled on %s, so pg_dump fails or omits rows unless its role bypasses it.',
				  string_agg(c.relname, ', ' ORDER BY c.relname)),
		   string_agg(format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY;', c.oid::regclass), E'\n' ORDER BY c.relname)
	FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
	WHERE e.extname = 'idem_inbox' AND c.relrowsecurity
	HAVING count(*) > 0
$$;
COMMENT ON FUNCTION idem_health_privileges() IS
'for idem_health(): roles that may write the tables directly, and row security';
REVOKE ALL ON FUNCTION idem_health_privileges() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_privileges() TO pg_monitor;

-- idem_id is a domain, so its operators are candidates for every string.  They
-- compete with the operator that an implicit cast would otherwise select.
CREATE FUNCTION idem_health_casts()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	WITH path(role, setting) AS (
		SELECT 0::oid, 'public'
		UNION ALL
		SELECT to_regrole(quote_ident(session_user)), reset_val
		FROM pg_settings WHERE name = 'search_path'
		UNION ALL
		SELECT s.setrole, substring(item FROM '^search_path=(.*)')
		FROM pg_db_role_setting s, unnest(s.setconfig) item
		WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
	), searched AS (
		SELECT COALESCE(replace(m[1], '""', '"'), lower(m[2])) AS schema
		FROM path LEFT JOIN pg_roles r ON r.oid = path.role,
			 regexp_matches(path.setting, '"((?:[^"]|"")*)"|([^[:space:],"]+)', 'g') m
		-- A monitoring role runs none of the application's queries.
		WHERE r.oid IS NULL OR r.rolsuper OR NOT pg_has_role(r.oid, 'pg_monitor', 'USAGE')
	), conflict AS (
		SELECT format('%s to %s', c.castsource::regtype, c.casttarget::regtype) AS description, t.operand
		FROM pg_cast c,
			 (VALUES ('uuid'::regtype, '{uuid}'::regtype[]),
					 ('int8', '{int2,int4,int8,numeric,float4,float8}')) t(operand, comparable),
			 unnest('{text,varchar,bpchar}'::regtype[]) string
		WHERE c.castcontext = 'i'
		  AND (c.castsource = string AND c.casttarget = ANY (t.comparable) OR
			   c.castsource = t.operand AND c.casttarget = string)
	)
	SELECT 'warning',
		   format('With an implicit cast from %s, comparisons can fail with "operator is not unique" while schema %I is in the search_path.',
				  string_agg(DISTINCT c.description, ' or '), n.nspname),
		   E'CREATE SCHEMA IF NOT EXISTS idem_operators;\n' ||
		   string_agg(DISTINCT format('ALTER OPERATOR %s SET SCHEMA idem_operators;', o.oid::regoperator), E'\n')
	FROM pg_extension e
		 JOIN pg_type id ON id.typnamespace = e.extnamespace AND id.typname = 'idem_id'
		 JOIN pg_operator o ON o.oprname IN ('=', '<>') AND id.oid IN (o.oprleft, o.oprright)
		 JOIN pg_namespace n ON n.oid = o.oprnamespace
		 JOIN conflict c ON c.operand IN (o.oprleft, o.oprright)
	WHERE e.extname = 'idem_inbox' AND n.nspname IN (SELECT schema FROM searched)
	GROUP BY n.nspname
$$;
COMMENT ON FUNCTION idem_health_casts() IS
'for idem_health(): implicit casts that conflict with the operators on idem_id';
REVOKE ALL ON FUNCTION idem_health_casts() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_casts() TO pg_monitor;

CREATE FUNCTION idem_health_persistence()
	RETURNS TABLE (status text, detail text, hint text)
	LANGUAGE sql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
	SELECT 'error', format('%I is unlogged and would be reset by a crash.', c.relname),
		   format('ALTER %s %s SET LOGGED;',
				  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass)
	FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
	WHERE e.extname = 'idem_inbox' AND c.relpersistence <> 'p'
$$;
COMMENT ON FUNCTION idem_health_persistence() IS
'for idem_health(): unlogged tables and sequences';
REVOKE ALL ON FUNCTION idem_health_persistence() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health_persistence() TO pg_monitor;

--
-- idem_health() returns one row per check, even if the inbox is locked or too
-- damaged for some of the checks to run.
--
CREATE FUNCTION idem_health()
	RETURNS TABLE ("check" text, status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '250ms'
	SET jit = off
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	no_finding text;
BEGIN
	FOR "check", no_finding IN VALUES
		('maintenance', NULL),
		('retention', NULL),
		('indexes', 'All indexes are present and valid.'),
		('triggers', 'All triggers are enabled.'),
		('ring', 'No load is incomplete or in conflict.'),
		('version', NULL),
		('publications', 'No publication contains only part of the inbox.'),
		('privileges', 'Only the owner and superusers may write to the tables.'),
		('casts', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'All tables and sequences are logged.')
	LOOP
		BEGIN
			EXECUTE format($q$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning'
							ELSE 'ok' END,
					   COALESCE(string_agg(detail, E'\n' ORDER BY status, detail), $1),
					   string_agg(hint, E'\n' ORDER BY status, detail)
				FROM %s.idem_health_%s()$q$, home, "check")
			INTO status, detail, hint USING no_finding;
		EXCEPTION
			WHEN insufficient_privilege THEN
				RAISE insufficient_privilege USING MESSAGE = SQLERRM,
					HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
			WHEN lock_not_available THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := format('SELECT * FROM %s.idem_health_%s(); -- shows the full error', home, "check");
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_health() IS
'checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
REVOKE ALL ON FUNCTION idem_health() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health() TO pg_monitor;

--
-- Granting access by the kind of role
--
CREATE FUNCTION idem_grant(role name, kind text) RETURNS void
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
	SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	-- Functions, procedures, views and tables, without the prefix idem_.
	lookups text[] := '{seen, status, result, position, failures, version}';
	consumer text[] := lookups || '{
		claim, claim_strict, claim_many, claim_position, claim_position_strict, claim_positions,
		begin, complete, finish, release, extend, takeover, takeover_next, abandon,
		dead, dead_attempt, dead_position, claims, require_claim, register,
		send, unsent, unsent_next, sent}';
	monitor text[] := '{
		health, health_%, index_rows, load_problem, load_warning, version,
		attention, attention_after, generation, next_step, segments, streams,
		stats, stats_rows, stream_stats, stream_stats_rows, failing, failing_rows}';
	operator text[] := monitor || lookups || '{
		register, unregister, require_claim, resolve, forget, forget_many, rewind,
		import, import_position, set_retention, maintain, pack, stats_reset,
		check, filter_rows, filter_denies,
		inbox, dead_letters, outbox, quarantine, resolution, consumer}';
	test text[] := '{reset, age, maintain}';

	patterns text[] := CASE kind WHEN 'consumer' THEN consumer WHEN 'monitor' THEN monitor
								 WHEN 'operator' THEN operator WHEN 'test' THEN test END;
	inbox pg_extension := (SELECT e FROM pg_extension e WHERE extname = 'idem_inbox');
	privilege text;
BEGIN
	IF NOT pg_has_role(inbox.extowner, 'USAGE') THEN
		RAISE insufficient_privilege USING
			MESSAGE = 'permission denied to grant access to the inbox',
			HINT = format('Call it as %s, which owns the extension.', inbox.extowner::regrole);
	ELSIF role IS NULL OR kind IS NULL THEN
		RAISE null_value_not_allowed USING MESSAGE = 'role and kind must not be null';
	ELSIF patterns IS NULL THEN
		RAISE invalid_parameter_value USING
			MESSAGE = format('unrecognized kind "%s"', kind),
			HINT = 'Use consumer, operator, monitor or test.';
	ELSIF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role) THEN
		RAISE undefined_object USING MESSAGE = format('role "%s" does not exist', role);
	END IF;

	EXECUTE format('GRANT USAGE ON SCHEMA %s TO %I', inbox.extnamespace::regnamespace, role);
	FOR privilege IN
		SELECT COALESCE('EXECUTE ON ROUTINE ' || p.oid::regprocedure, 'SELECT ON ' || c.oid::regclass)
		FROM pg_depend d
			 LEFT JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
		WHERE (d.refclassid, d.refobjid, d.deptype) = ('pg_extension'::regclass, inbox.oid, 'e')
		  AND substring(COALESCE(p.proname, c.relname) FROM '^idem_(.*)') LIKE ANY (patterns)
	LOOP
		EXECUTE format('GRANT %s TO %I', privilege, role);
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_grant(name, text) IS
'for the extension''s owner: grants a role what a consumer, operator, monitor or test suite needs, including USAGE on the schema';
REVOKE ALL ON FUNCTION idem_grant(name, text) FROM PUBLIC;

--
-- Privileges on new relations that depend on the database.  This must follow
-- all DDL; the update runs it too.
--
CREATE PROCEDURE idem_execute_outside_extension(statement text)
	AS 'MODULE_PATHNAME' LANGUAGE C;

DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	inbox record;
	outside pg_catalog.text;
	this_transaction pg_catalog.xid;
	command pg_catalog.text;
	has_user_grants pg_catalog.bool;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT oid, extnamespace::regnamespace AS home INTO inbox
	FROM pg_extension WHERE extname = 'idem_inbox';
	outside := format('CALL %s.idem_execute_outside_extension($1)', inbox.home);
	SELECT xmin INTO this_transaction FROM pg_proc
	WHERE oid = format('%s.idem_execute_outside_extension(text)', inbox.home)::regprocedure;

	-- Default privileges are meant for the application's tables: keep only
	-- SELECT.  On an older relation the same grant may have been deliberate, so
	-- it stays.  The views are not updatable.
	FOR command IN
		SELECT format('REVOKE %s ON %s %s FROM %s',
					  string_agg(DISTINCT a.privilege_type, ', '),
					  CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid::regclass,
					  COALESCE(NULLIF(a.grantee, 0)::regrole::text, 'PUBLIC'))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 JOIN pg_default_acl def
			   ON def.defaclrole = quote_ident(current_user)::regrole
			  AND def.defaclnamespace IN (0, c.relnamespace)
			  AND def.defaclobjtype = CASE c.relkind WHEN 'f' THEN 'r' ELSE c.relkind END,
			 aclexplode(def.defaclacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT'
		GROUP BY c.oid, c.relkind, a.grantee
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	-- Nor are they meant for functions that act on every consumer's data.
	FOR command IN
		SELECT format('REVOKE ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, a.grantee::regrole)
		FROM pg_depend d JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid), aclexplode(p.proacl) a
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND p.prosecdef AND a.grantee <> p.proowner
	LOOP
		EXECUTE command;
	END LOOP;

	-- Without SELECT, the database owner's pg_dump and GRANT ON ALL TABLES fail.
	FOR command, has_user_grants IN
		SELECT format('GRANT SELECT ON %s TO pg_database_owner', c.oid::regclass),
			   c.relacl <> COALESCE(i.initprivs,
									acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
		FROM pg_depend d
			 JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			 LEFT JOIN pg_init_privs i ON (i.classoid, i.objoid, i.objsubid) = (c.tableoid, c.oid, 0)
		WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND d.xmin = this_transaction
		  AND c.relkind IN ('r', 'v', 'f', 'S')
	LOOP
		-- A GRANT by the script would hide the users' grants from pg_dump.
		IF has_user_grants THEN
			EXECUTE outside USING command;
		ELSE
			EXECUTE command;
		END IF;
	END LOOP;

	-- A role that could read every table, as for backups or replication, must be
	-- able to read the new ones too, or its next pg_dump would fail.
	FOR command IN
		WITH member AS (
			SELECT c.oid, c.relkind, c.relowner, c.relacl, d.xmin = this_transaction AS is_new
			FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (d.classid, d.objid)
			WHERE d.refobjid = inbox.oid AND d.deptype = 'e' AND c.relkind IN ('r', 'S')
		), reader AS (
			SELECT a.grantee
			FROM member m, aclexplode(m.relacl) a
			WHERE NOT m.is_new AND m.relkind = 'r' AND a.privilege_type = 'SELECT'
			  AND a.grantee NOT IN (0, m.relowner, 'pg_database_owner'::regrole)
			GROUP BY a.grantee
			HAVING count(DISTINCT m.oid) = (SELECT count(*) FROM member WHERE NOT is_new AND relkind = 'r')
		)
		SELECT format('GRANT SELECT ON %s TO %s', m.oid::regclass, r.grantee::regrole)
		FROM member m, reader r
		WHERE m.is_new
	LOOP
		EXECUTE outside USING command;
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;

DROP PROCEDURE idem_execute_outside_extension(text);

--
-- Warn about what the extension cannot decide for the user.
--
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
	finding record;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';

	SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') AS roles INTO finding
	FROM pg_default_acl def, aclexplode(def.defaclacl) a
	WHERE def.defaclrole = quote_ident(current_user)::regrole AND def.defaclobjtype = 'f'
	  AND def.defaclnamespace IN (0, home::oid) AND a.grantee NOT IN (0, def.defaclrole);
	IF finding.roles IS NOT NULL THEN
		RAISE WARNING 'default privileges grant EXECUTE on functions of extension "idem_inbox" to %', finding.roles
		USING DETAIL = 'These roles may be able to register consumers, claim messages and run maintenance.',
			  HINT = 'Revoke EXECUTE on the idem_* functions from roles that do not consume messages.';
	END IF;

	-- pg_write_all_data applies to every table and needs no warning here.
	FOR finding IN EXECUTE format($q$
		SELECT * FROM %s.idem_health_privileges()
		WHERE NOT starts_with(hint, 'REVOKE pg_write_all_data')$q$, home)
	LOOP
		RAISE WARNING 'a role has write access to the data of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Consumers need no table privileges. Unless this is intended, run: ' || finding.hint;
	END LOOP;

	FOR finding IN EXECUTE format('SELECT * FROM %s.idem_health_casts()', home) LOOP
		RAISE WARNING 'an implicit cast conflicts with the operators of extension "idem_inbox"'
		USING DETAIL = finding.detail,
			  HINT = 'Create the extension in a schema outside the search_path. For an inbox that is in use, idem_health() shows how to move only the operators.';
	END LOOP;

	PERFORM set_config('search_path', script_path, true);
END
$$;
