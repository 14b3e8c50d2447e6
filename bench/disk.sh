#!/bin/bash
# Many claims in one query where shared buffers hold a tenth of the records, and
# the rest is on disk: nothing is in the operating system's memory either.

set -eu
. "$(dirname "$0")/lib.sh"

claims=50000
rounds=${ROUNDS:-5}
sealed=${SEALED:-50000000}
current=$((sealed / 2))
consumer=inventory.reserve-stock

# No WAL for what is filled in the transaction that empties it, and no whole
# pages afterwards.
own_server "wal_level = minimal" "max_wal_senders = 0" \
    "maintenance_work_mem = 1GB" "jit = off" "max_parallel_workers_per_gather = 0"
start_own
create
create_plain_claim
sql -c "CREATE EXTENSION pg_prewarm" -c "SELECT idem_register('$consumer')" \
    -c "SELECT idem_maintain()" >/dev/null
sql <<'SQL'
-- bytes that this backend has read, and the operating system did not have
CREATE FUNCTION read_from_disk() RETURNS bigint LANGUAGE sql AS
	$$SELECT substring(pg_read_file('/proc/self/io') FROM '\nread_bytes: (\d+)')::bigint$$;
SQL

# fill_generation NUMBER ROWS: INSERT leaves out an index that is not ready;
# REINDEX makes it, and ready.
fill_generation()
{
    sql <<SQL
BEGIN;
TRUNCATE idem_generation_$1;
UPDATE pg_index SET indisready = false WHERE indrelid = 'idem_generation_$1'::regclass;
INSERT INTO idem_generation_$1 (received_at, completed_at, consumer_id, message_id)
	SELECT now(), now(), consumer_id, gen_random_uuid()::text
	FROM (SELECT consumer_id, generate_series(1, $2) FROM idem_consumer) c;
COMMIT;
REINDEX TABLE idem_generation_$1;
SQL
}

# fill_plain ROWS
fill_plain()
{
    sql <<SQL
BEGIN;
TRUNCATE plain_inbox;
UPDATE pg_index SET indisready = false WHERE indrelid = 'plain_inbox'::regclass;
INSERT INTO plain_inbox
	SELECT gen_random_uuid()::text, '$consumer' FROM (SELECT generate_series(1, $1)) i;
COMMIT;
REINDEX TABLE plain_inbox;
SQL
}

# forget: what the operating system has of the tables in memory
forget()
{
    sql -c CHECKPOINT
    sync -f "$data"
    find "$data/base" -size +1M -exec dd if={} iflag=nocache count=0 status=none \;
}

# measure FUNCTION ANSWER INDEX...: microseconds for each of so many new
# messages, rolled back.  Shared buffers hold what they do after long: as much as
# fits of the indexes that claims go to at random, and what the claims before
# these have used most.
measure()
{
    local claimed="count(*) FILTER (WHERE $1(gen_random_uuid()::text, '$consumer') = '$2')"

    forget
    sql >/dev/null <<SQL
SELECT pg_prewarm(i, 'buffer', 'main', 0,
                  least(pg_relation_size(i) / 8192, s.setting::bigint) - 1)
FROM pg_settings s, unnest('{$3}'::regclass[]) i WHERE s.name = 'shared_buffers';
BEGIN;
SELECT $claimed FROM generate_series(1, $claims);
ROLLBACK;
SQL
    forget
    sql <<SQL
BEGIN;
SELECT clock() AS started, read_from_disk() AS before \\gset
SELECT $claimed AS claimed FROM generate_series(1, $claims) \\gset
SELECT CASE WHEN :claimed = $claims THEN (clock() - :started) / 1000.0 / $claims END,
	(read_from_disk() - :before) / 8192.0 / $claims \\g (format=unaligned fieldsep=' ') $work/measured
ROLLBACK;
SQL
    cut -d' ' -f2 "$work/measured" >>"$work/pages_$1"
    cut -d' ' -f1 "$work/measured"
}
ours() { measure idem_claim claimed idem_generation_2_pkey,idem_generation_1_filter; }
plain() { measure plain_claim true plain_inbox_pkey; }

fill_plain $((sealed + current)) &
fill_generation 1 "$sealed"
fill_generation 2 "$current"
wait $!
seal
build_filter

cat <<EOF
## An inbox larger than memory

Time per message in one query over $claims new UUIDv4 ids, including waits for the disk but not for a
CPU, with $sealed sealed and $current current records. Shared buffers hold a tenth of the data, and the
operating system's cache holds none.

| Shared buffers | A tenth of | idem_inbox, µs | Pages read | Plain table, µs | Pages read | Ratio |
|---|---|---|---|---|---|---|
EOF
for tables in idem_generation_1,idem_generation_2 plain_inbox; do
    size=$(sql -c "SELECT sum(pg_total_relation_size(t))::bigint >> 20 FROM unnest('{$tables}'::regclass[]) t")
    stop_own
    echo "shared_buffers = $((size / 10))MB" >>"$data/postgresql.conf"
    start_own
    rm -f "$work"/pages_*
    alternate "$rounds" ours plain
    printf '| %d MB | %s, %.1f GB | %.1f | %.2f | %.1f | %.2f | %.2f |\n' \
        $((size / 10)) "$([ $tables = plain_inbox ] && echo "plain table" || echo idem_inbox)" \
        "$(calc "$size / 1024")" "$ours" "$(median <"$work/pages_idem_claim")" \
        "$theirs" "$(median <"$work/pages_plain_claim")" "$ratio"
done
cat <<EOF

Command: \`make bench BENCH=disk\`. Median of $rounds rounds, fsync off, no full-page images.
On both sides, the indexes are built after loading.
EOF
