#!/bin/bash
# Disk space for records that have a result, as rows, packed, and in the tuned table.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-20000}
own_server "jit = off"
start_own

sql <<'SQL'
CREATE FUNCTION response(i bigint) RETURNS jsonb LANGUAGE sql RETURN jsonb_build_object(
	'status', 201,
	'headers', jsonb_build_object('Content-Type', 'application/json; charset=utf-8',
								  'Location', '/orders/' || md5(i::text)::uuid),
	'body', jsonb_build_object('id', md5(i::text)::uuid, 'customer', i * 7919 % 1000003, 'total', i * 37 % 99991,
							   'currency', 'EUR', 'state', 'accepted')::text);
CREATE FUNCTION order_lines(i bigint) RETURNS jsonb LANGUAGE sql RETURN (
	SELECT jsonb_build_object('status', 201, 'body', jsonb_agg(jsonb_build_object(
		'sku', 'SKU-' || (i * 37 + g * 911) % 100000, 'price', i * g * 7919 % 9973 / 100.0::float8,
		'quantity', (i + g) % 5 + 1, 'currency', 'EUR', 'state', 'reserved'))::text)
	FROM generate_series(1, 42) g);
CREATE FUNCTION noise(i bigint) RETURNS jsonb LANGUAGE sql RETURN (
	SELECT to_jsonb(string_agg(encode(sha256((i || '-' || g)::bytea), 'base64'), '')) FROM generate_series(1, 104) g);
SQL

# measure NAME FUNCTION ROWS
measure()
{
    local unpacked

    fill "$3" uuid4
    sql >/dev/null <<SQL
CREATE TABLE tuned_inbox (id uuid, received_at timestamptz, consumer smallint, result jsonb, PRIMARY KEY (consumer, id));
INSERT INTO tuned_inbox SELECT id(i), now(), 1, $2(i) FROM generate_series(1, $3) i;
INSERT INTO idem_record (received_at, completed_at, consumer_id, message_id, detail)
SELECT t, t + '2 ms', 1, id::text, result FROM tuned_inbox,
     LATERAL (VALUES (now() - (uuid_hash(id) & 1048575) * interval '1717 us')) v(t);
SQL
    unpacked=$(sql -c "SELECT pg_total_relation_size('idem_record') / $3")
    sql -c "SELECT idem_pack()" -c "VACUUM FULL idem_record" >/dev/null
    echo "| $1 | $(sql -c "SELECT round(avg(length(result::text))) FROM tuned_inbox") |" \
        "$(calc "$(bytes_per_record inbox)" %.0f) | $unpacked | $(bytes_per_record tuned) |"
}

cat <<TEXT
## Results

Bytes on disk per record with a result, indexes included. The tuned table has a \`jsonb\` column for it.

| Result | Bytes of JSON | Packed | As a row | Tuned table |
|---|--:|--:|--:|--:|
$(measure "HTTP response" response "$rows")
$(measure "42 order lines" order_lines $((rows / 4)))
$(measure "incompressible" noise $((rows / 4)))

Command: \`make bench BENCH=results\`.
TEXT
