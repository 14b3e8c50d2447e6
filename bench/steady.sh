#!/bin/bash
# Many claims in one query where they are really made: a sealed generation lies
# behind the current one, which is half as full, beside by hand with as many
# rows.  With all of it in shared buffers, and with a tenth of it.

set -eu
. "$(dirname "$0")/lib.sh"

claims=50000
rounds=${ROUNDS:-5}
sizes=${SIZES:-10000 1000000 10000000}
kinds=${KINDS:-uuid7 uuid4 offsets}
consumer=inventory.reserve-stock

# How far the last checkpoint is must not matter: no whole pages in WAL.
own_server "shared_buffers = 8GB" "min_wal_size = 4GB"
start_own
create
create_plain_claim
sql >/dev/null <<SQL
-- what this backend has spent on the processor, in nanoseconds
CREATE FUNCTION spent() RETURNS bigint LANGUAGE sql AS
	'SELECT split_part(pg_read_file(''/proc/self/schedstat''), '' '', 1)::bigint';
SELECT idem_register('$consumer');
SQL

# build: the filter, while claims go on; leaves how much slower those were
build()
{
    local pid

    ours >/dev/null
    before=$(for _ in 1 2 3; do ours; done | median)
    build_filter &
    pid=$!
    during=$(while ours && kill -0 $pid 2>/dev/null; do :; done | median)
    wait $pid
}

# fill SIZE: so many records sealed, half as many current, and all of them by
# hand, too; leaves what the filter has cost
fill()
{
    local rows="(received_at, completed_at, consumer_id, message_id)
        SELECT now(), now(), c.consumer_id, $kind(i) FROM idem_consumer c, generate_series"
    local started

    empty_ring
    sql -c "TRUNCATE plain_inbox" -c "SELECT idem_maintain()" \
        -c "INSERT INTO idem_generation_1 $rows(1, $1) i" -c CHECKPOINT >/dev/null
    seal
    build
    sql -c "INSERT INTO idem_generation_2 $rows($1 + 1, $1 * 3 / 2) i" \
        -c "INSERT INTO plain_inbox SELECT $kind(i), '$consumer' FROM generate_series(1, $1 * 3 / 2) i" \
        -c "VACUUM ANALYZE plain_inbox, idem_generation_1, idem_generation_2" \
        -c CHECKPOINT
    filter=$(sql -c "SELECT pg_relation_size('idem_generation_1_filter') / $1.0")
    wrong=$(sql -c "SELECT 100 * avg((NOT idem_filter_denies(1, '$consumer', m))::int)
                    FROM (SELECT $kind(i) AS m FROM generate_series($1 * 3, $1 * 3 + 200000) i) i")
}

# measure CONDITION: nanoseconds for each of so many new messages, rolled back;
# no round before has had them, and those that grow have grown.  The backend has
# met all pages before, as one that lives long has: each costs it a page fault.
measure()
{
    sql <<SQL
SET jit = off;
SET max_parallel_workers_per_gather = 0;
\\o /dev/null
SELECT count(*) FROM plain_inbox;
SELECT count(*) FROM idem_generation_2;
SET enable_seqscan = off;
SELECT count(*) FROM plain_inbox WHERE message_id >= '';
SELECT count(*) FROM plain_inbox WHERE received_at >= '-infinity';
SELECT count(*) FROM idem_generation_2 WHERE consumer_id = 1;
\\o
CREATE TEMP TABLE ids AS SELECT $kind($(date +%s%6N) + i) AS m FROM generate_series(1, $claims) i;
BEGIN;
SELECT spent() AS before \\gset
SELECT count(*) FILTER (WHERE $1) AS claimed FROM ids \\gset
SELECT CASE WHEN :claimed = $claims THEN (spent() - :before) / $claims END;
ROLLBACK;
VACUUM plain_inbox, idem_generation_2;
SQL
}
ours() { measure "idem_claim(m, '$consumer') = 'claimed'"; }
plain() { measure "plain_claim(m, '$consumer')"; }

# row SIZE: a row of the table
row()
{
    alternate 1 ours plain
    alternate "$rounds" ours plain
    printf '| %d | %s | %s | %.2f | %.2f | %s |\n' "$1" "$kind" \
        "$(sql -c "SELECT pg_size_pretty(setting::bigint * 8192) FROM pg_settings WHERE name = 'shared_buffers'")" \
        "$(calc "$ours / 1000")" "$(calc "$theirs / 1000")" "$(spread %.2f <"$work/ratios")"
}

cat <<EOF
## Many claims in one query

CPU time per message in a query over $claims new ids, compared with an INSERT from a saved plan in C.
The current generation is half the size of the sealed one. Nothing is read from disk.

| Sealed records | Ids | Shared buffers | idem_inbox, µs | Plain table, µs | Ratio |
|---|---|---|---|---|---|
EOF
for kind in $kinds; do
    for size in $sizes; do
        fill "$size"
        row "$size"
        printf '| %d | %s | %.2f | %.2f%% | %.2f | %.2f |\n' "$size" "$kind" "$filter" "$wrong" \
            "$(calc "$(cat "$work/built") * 1000000 / $size")" "$(calc "$during / $before")" >>"$work/filters"
    done
    if [ "$kind" = uuid4 ]; then
        tenth=$(sql -c "SELECT sum(pg_total_relation_size(oid)) / 10 / 1024 FROM pg_class
                        WHERE relname IN ('idem_generation_1', 'idem_generation_2')" | cut -d. -f1)
        stop_own
        echo "shared_buffers = ${tenth}kB" >>"$data/postgresql.conf"
        start_own
        row "$size"
        stop_own
        sed -i '$d' "$data/postgresql.conf"
        start_own
    fi
done
cat <<EOF

The sealed generation's filter, built while claims continue:

| Records | Ids | Bytes per record | False positives | Seconds per million | Slowdown of claims |
|---|---|---|---|---|---|
$(cat "$work/filters")

Command: \`make bench BENCH=steady\`. Median of $rounds rounds, fsync off, no full-page images.
EOF
