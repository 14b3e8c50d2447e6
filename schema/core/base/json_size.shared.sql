---- The size of JSON as text
--
-- A number such as 1e131071 takes 16 bytes in jsonb, and 131 kB as text, which is the only form
-- in which clients and dumps get it.  PostgreSQL cannot cancel the printing, and needs twice the
-- text's size for it.  Each edition provides _idem_long_digits().

-- About the size of a value as a client gets it.  128 bytes cannot print as more than a megabyte.
-- The condition avoids decompressing the value once more.
CREATE OR REPLACE FUNCTION @private@._idem_printed_bytes(value jsonb) RETURNS bigint
LANGUAGE sql STABLE
RETURN @private@._idem_json_bytes(value) +
	CASE WHEN pg_column_size(value) > 128 OR pg_column_compression(value) IS NOT NULL
		 THEN @private@._idem_long_digits(value) ELSE 0 END;

-- Whether a message of this size is taken only while no smaller one is due.  Printing it can outlast
-- a client's timeout or exceed its limits, and then the same take would fail again and again.
CREATE OR REPLACE FUNCTION @private@._idem_is_huge(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 2 * @private@._idem_max_batch_bytes();

-- Whether a take must park a message of this size.  A row cannot exceed 1 GB, in which a body counts
-- twice.  The error would roll the take back, and so the next take would meet the same message.
-- Only earlier versions stored JSON of this size.
CREATE OR REPLACE FUNCTION @private@._idem_is_unreadable(bytes bigint) RETURNS bool
LANGUAGE sql IMMUTABLE RETURN bytes > 1000000000;

CREATE OR REPLACE FUNCTION @private@._idem_unreadable_reason() RETURNS text
LANGUAGE sql IMMUTABLE RETURN 'the numbers in its JSON print as a gigabyte or more, so it cannot be read';
