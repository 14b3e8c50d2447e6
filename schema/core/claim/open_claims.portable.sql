---- The current transaction's claims
--
-- Transaction-local parameters hold the counts and the keys of the claims, so
-- they roll back with a savepoint.  A client can set them too, so they never
-- decide whether a message is new, or who may write a record.
-- The keys are a list of {kind,consumer,id}, where kind is m for a message,
-- p for a stream position and a for a completed attempt.  Appending copies a
-- parameter, so each holds 1000 keys: _keys, _keys1, _keys2 and so on.

-- The counts are not stored while the list has only one open message.
CREATE OR REPLACE FUNCTION @schema@._idem_ledger() RETURNS @schema@._idem_counts LANGUAGE sql
RETURN CASE WHEN current_setting('@ledger@', true) <> '' THEN current_setting('@ledger@')
			WHEN current_setting('@ledger@_keys', true) <> '' THEN '(1,0,1,1,0,0)'
			ELSE '(0,0,0,0,0,0)' END::@schema@._idem_counts;

CREATE OR REPLACE FUNCTION @schema@._idem_save_ledger(ledger @schema@._idem_counts) RETURNS text
LANGUAGE sql RETURN set_config('@ledger@', ledger::text, true);

-- A batch or a stream may rightly claim nothing, so for idem_complete() its call counts as a claim.
CREATE OR REPLACE FUNCTION @schema@._idem_note_batch() RETURNS text
LANGUAGE sql RETURN set_config('@ledger@_batch', 'on', true);

-- Counts and lists a claim.
CREATE OR REPLACE FUNCTION @schema@._idem_list_claim(kind text, consumer text, id text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	l @schema@._idem_counts;
	list text;
	ignored text;		-- an assignment costs less than PERFORM
BEGIN
	-- A first message needs no counts, and without them its completion takes the fast path.
	IF NOT @schema@._idem_citus_forbids_claims() AND kind = 'm' AND
	   (current_setting('@ledger@', true) <> '' OR current_setting('@ledger@_keys', true) <> '') IS NOT TRUE THEN
		ignored := set_config('@ledger@_keys', ARRAY[kind, consumer, id]::text, true);
		RETURN;
	END IF;
	l := @schema@._idem_ledger();
	list := concat('@ledger@_keys', nullif(l.made / 1000, 0));
	ignored := set_config(list,
		concat_ws(',', CASE WHEN l.made % 1000 > 0 THEN nullif(current_setting(list, true), '') END, ARRAY[kind, consumer, id]), true);
	IF kind = 'm' THEN
		l := ROW(l.made + 1, l.completed, l.messages + 1, l.open_messages + 1, l.positions, l.open_positions);
	ELSIF kind = 'p' THEN
		l := ROW(l.made + 1, l.completed, l.messages, l.open_messages, l.positions + 1, l.open_positions + 1);
	ELSE
		l.made := l.made + 1;
	END IF;
	ignored := @schema@._idem_save_ledger(l);
END $$;

-- Counts and lists a transaction's first claims of messages, as _idem_list_claim() would.
CREATE OR REPLACE FUNCTION @schema@._idem_list_first_claims(consumer text, ids text[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	total int := cardinality(ids);
BEGIN
	FOR part IN 0 .. (total - 1) / 1000 LOOP
		PERFORM set_config(concat('@ledger@_keys', nullif(part, 0)), string_agg(ARRAY['m', consumer, id]::text, ','), true)
		FROM unnest(ids[1000 * part + 1 : (part + 1) * 1000]) id;
	END LOOP;
	IF NOT @schema@._idem_citus_forbids_claims() AND total > 1 THEN
		PERFORM @schema@._idem_save_ledger(ROW(total, 0, total, total, 0, 0)::@schema@._idem_counts);
	END IF;
END $$;

-- The claims after the given number, including released ones; number is that of
-- a key's latest claim.
CREATE OR REPLACE FUNCTION @schema@._idem_listed_claims(after int DEFAULT 0)
RETURNS TABLE (kind text, consumer text, id text, number int) LANGUAGE plpgsql ROWS 1 AS $$
DECLARE
	keys text[];
	skipped int := after - after % 1000;
BEGIN
	FOR part IN after / 1000 .. ((@schema@._idem_ledger()).made - 1) / 1000 LOOP
		keys := keys || concat('{', current_setting(concat('@ledger@_keys', nullif(part, 0)), true), '}')::text[];
	END LOOP;
	-- Subscripting would scan the array from its start each time.
	RETURN QUERY SELECT k.kind, k.consumer, k.id, skipped + max(k.n)::int
	FROM unnest(keys[:][1:1], keys[:][2:2], keys[:][3:3]) WITH ORDINALITY k(kind, consumer, id, n)
	WHERE skipped + k.n > after GROUP BY 1, 2, 3;
END $$;

-- Whether this transaction wrote a visible row: only then can its xmin still be
-- in progress.  The timestamp rules out an xmin from before a wraparound.
CREATE OR REPLACE FUNCTION @schema@._idem_written_here(row_xmin xid, written_at timestamptz)
RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	top bigint := pg_current_xact_id_if_assigned()::text;
	ahead bigint := (row_xmin::text::bigint - top) & 4294967295;
BEGIN
	IF written_at = now() AND ahead < 2147483648 THEN
		RETURN pg_xact_status((top + ahead)::text::xid8) = 'in progress';
	END IF;
	RETURN false;
END $$;

CREATE OR REPLACE FUNCTION @schema@._idem_completed_here(r @schema@.idem_record) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
	RETURN EXISTS (SELECT FROM @schema@.idem_record
				   WHERE (consumer_id, message_id) = (r.consumer_id, r.message_id)
					 AND isfinite(completed_at) AND @schema@._idem_written_here(xmin, written_at));
END $$;

-- Whether this transaction has claimed a message or a "stream@position", or completed an attempt.
CREATE OR REPLACE FUNCTION @schema@._idem_holds(c @schema@.idem_consumer, id text) RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
	r @schema@.idem_record := @schema@._idem_find(c, id);
BEGIN
	RETURN coalesce(r.claim_number, r.attempt) IS NOT NULL AND @schema@._idem_completed_here(r)
		OR @schema@._idem_position_claimed_here(c, id);
END $$;

-- The claims that this transaction holds, in order.  A claim is open until
-- idem_complete() or idem_finish().
CREATE OR REPLACE FUNCTION @schema@._idem_held_claims()
RETURNS TABLE (consumer text, id text, is_open bool) LANGUAGE plpgsql ROWS 1 AS $$
DECLARE
	completed int := (@schema@._idem_ledger()).completed;
	c @schema@.idem_consumer;
	r @schema@.idem_record;
	kind text;
	number int;
BEGIN
	FOR kind, consumer, id, number IN SELECT * FROM @schema@._idem_listed_claims() ORDER BY 4 LOOP
		SELECT * INTO c FROM @schema@.idem_consumer WHERE name = consumer COLLATE "C";
		IF kind = 'p' THEN
			CONTINUE WHEN NOT @schema@._idem_moved_here(c, regexp_replace(id COLLATE "C", '@[0-9]+$', ''));
		ELSE
			r := @schema@._idem_find(c, id);
			CONTINUE WHEN NOT @schema@._idem_completed_here(r) OR (kind = 'a') <> (r.claim_number IS NULL);
			number := coalesce(r.claim_number, 0);
		END IF;
		is_open := number > completed;
		RETURN NEXT;
	END LOOP;
END $$;
