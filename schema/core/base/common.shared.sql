---- Shared by both editions
--
-- The functions named _idem_* are private and work on the ordinary tables.  Their
-- callers have checked the consumer's owner and pinned search_path.  The argument
-- c is the consumer's number, and id is a message id.  schema/optional/letter/letters.extension.sql lists
-- the states of a letter, and schema/optional/outbox/table.extension.sql those of an unsent message.
--
-- The rules at the top of portable/idem_inbox.sql apply, and each edition fills in
-- the placeholders.  A PL/pgSQL body looks its names up when it runs, so it uses
-- the placeholder "private"; schema/core/base/private_schema.extension.sql says why.

CREATE OR REPLACE FUNCTION @private@._idem_check_writable(function_name text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF current_setting('transaction_read_only') = 'on' THEN
		RAISE read_only_sql_transaction USING MESSAGE = format('cannot execute %s() %s',
			function_name,
			CASE WHEN pg_is_in_recovery() THEN 'during recovery'
				 ELSE 'in a read-only transaction' END);
	END IF;
END $$;

-- For a caller that acts on the absence of rows from these tables, and has them locked.
-- REPACK (CONCURRENTLY), pg_repack and a rewriting ALTER TABLE hide rows from older
-- snapshots.  Such a snapshot still sees the table's old file in pg_class.  At READ
-- COMMITTED, a statement takes its locks before its snapshot.
CREATE OR REPLACE FUNCTION @private@._idem_check_not_rewritten(tables name[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	rewritten name;
BEGIN
	IF current_setting('transaction_isolation') = 'read committed' THEN
		RETURN;
	END IF;
	SELECT relname INTO rewritten FROM pg_class
	WHERE relname = ANY (tables) AND relnamespace = @home@::regnamespace
	  AND relfilenode <> pg_relation_filenode(oid);
	IF FOUND THEN
		RAISE serialization_failure USING
			MESSAGE = format('could not serialize access due to a concurrent rewrite of table "%s"', rewritten),
			HINT = 'The transaction might succeed if retried.';
	END IF;
END $$;

-- An interval in seconds, so that its length does not depend on the time zone.
CREATE OR REPLACE FUNCTION @private@._idem_exact(span interval) RETURNS interval
LANGUAGE sql IMMUTABLE
RETURN make_interval(secs => date_part('epoch', least(span, '1000 years')));

-- The size of a value as it is sent; the empty path yields an uncompressed copy.
CREATE OR REPLACE FUNCTION @private@._idem_json_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE RETURN coalesce(pg_column_size(value #> ARRAY[]::text[]), 0);

-- The limits of a stored or outgoing message.  src/optional/outbox/outbox.h has the same.
CREATE OR REPLACE FUNCTION @private@._idem_max_body_bytes() RETURNS int
LANGUAGE sql IMMUTABLE RETURN 16777216;

CREATE OR REPLACE FUNCTION @private@._idem_max_headers_bytes() RETURNS int
LANGUAGE sql IMMUTABLE RETURN 1048576;

-- A call that returns several messages stops at about this size.
CREATE OR REPLACE FUNCTION @private@._idem_max_batch_bytes() RETURNS int
LANGUAGE sql IMMUTABLE RETURN 16777216;

-- src/optional/letter/store.c has the same limit.
CREATE OR REPLACE FUNCTION @private@._idem_cut_reason(reason text) RETURNS text
LANGUAGE sql IMMUTABLE RETURN left(reason, 10000);

-- A body as the packages have always stored it in a payload.
CREATE OR REPLACE FUNCTION @private@._idem_as_payload(body bytea) RETURNS jsonb
LANGUAGE sql STABLE RETURN to_jsonb(encode(body, 'escape'));

CREATE OR REPLACE FUNCTION @private@._idem_attention_after() RETURNS interval
LANGUAGE sql STABLE RETURN @attention_after@;
