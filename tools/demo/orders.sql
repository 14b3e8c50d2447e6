-- 1,000 orders, and a consumer that stores its failures and retries them.

CREATE TABLE shipment (order_id int);
CREATE TABLE warehouse AS SELECT true AS is_up, false AS knows_islands;

-- The handler.  Every 200th order has an address that it cannot deal with.
CREATE FUNCTION ship(body bytea) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	order_id int := convert_from(body, 'UTF8');
BEGIN
	INSERT INTO shipment VALUES (order_id);
	IF NOT (SELECT is_up FROM warehouse) THEN
		RAISE 'the warehouse does not answer';
	ELSIF order_id % 200 = 0 AND NOT (SELECT knows_islands FROM warehouse) THEN
		RAISE 'unknown address';
	END IF;
END $$;

CREATE FUNCTION complete() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	IF NOT idem_complete() THEN
		RAISE 'the claim is lost';
	END IF;
END $$;

-- The broker delivers a range of orders.
CREATE PROCEDURE deliver(first int, last int) LANGUAGE plpgsql AS $$
BEGIN
	FOR id IN first .. last LOOP
		BEGIN
			IF idem_claim(id, 'shipping') = 'claimed' THEN
				PERFORM ship(id::text::bytea), complete();
			END IF;
		EXCEPTION WHEN raise_exception THEN
			PERFORM idem_fail(id, 'shipping', SQLERRM, id::text::bytea);
		END;
		COMMIT;
	END LOOP;
END $$;

-- The loop that an application runs every few seconds.
CREATE PROCEDURE retry() LANGUAGE plpgsql AS $$
DECLARE
	letter record;
BEGIN
	FOR letter IN SELECT * FROM idem_retry_take('shipping', 1000) LOOP
		COMMIT;
		BEGIN
			IF idem_claim_retry(letter.message_id, 'shipping') = 'claimed' THEN
				PERFORM ship(letter.body), complete();
			END IF;
		EXCEPTION WHEN raise_exception THEN
			PERFORM idem_fail(letter.message_id, 'shipping', SQLERRM, NULL);
		END;
	END LOOP;
END $$;
