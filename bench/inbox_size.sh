#!/bin/bash
# How the cost of a claim, the disk space and the memory of maintenance grow with
# the inbox, and what packing and merging do to the latency of claims.
#
# The server has 1 GB of shared buffers, which 50 million records no longer fit into.
# The page counts are the pages that a claim visits in a transaction of its own, and the
# times are CPU time per claim, within one query.  Memory is the peak use of the backend
# that filled and maintained the inbox.  For the last column, maintenance keeps packing
# and rebuilding the largest filter.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

seconds=${SECONDS_EACH:-20}
own_server "shared_buffers = 1GB" "jit = off"
start_own

# peak_memory COMMAND...: the most private memory of any backend meanwhile, in MB
peak_memory()
{
    local pid peak=0 size

    "$@" >&2 &
    while kill -0 $! 2>/dev/null; do
        for pid in $(pgrep -P "$(head -n 1 "$data/postmaster.pid")"); do
            size=$(awk '/^RssAnon/ { print $2 }' "/proc/$pid/status" 2>/dev/null || true)
            peak=$((${size:-0} > peak ? size : peak))
        done
        sleep 0.2
    done
    wait $!
    echo $((peak / 1024))
}

# cpu_per_claim FIRST STEP: microseconds, after a run that warms the session up
cpu_per_claim()
{
    local cpu="split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::bigint"
    local claims="SELECT count(idem_claim(id($1 + i * $2), '$consumer')) FROM generate_series"

    sql <<SQL | tail -n 1
BEGIN;
$claims(0, 49999) i;
SELECT $cpu AS before \\gset
$claims(50000, 99999) i;
SELECT round(($cpu - :before) / 50000000.0, 1);
ROLLBACK;
SQL
}

# pages_per_claim FIRST STEP: buffers read or hit, after as many claims to warm the session up
pages_per_claim()
{
    sql <<SQL
CREATE TEMP TABLE counted (pages int);
DO \$\$
DECLARE
    explained json;
BEGIN
    FOR i IN 0 .. 1999 LOOP
        EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT idem_claim(\$1, \$2)'
        INTO explained USING id($1 + i * $2), '$consumer';
        INSERT INTO counted
        SELECT (explained -> 0 -> 'Plan' ->> 'Shared Hit Blocks')::int +
               (explained -> 0 -> 'Plan' ->> 'Shared Read Blocks')::int
        WHERE i >= 1000;
        PERFORM idem_complete() FROM idem_claims();
        COMMIT;
    END LOOP;
END \$\$;
SELECT round(avg(pages)) FROM counted;
SQL
}

# latency [COMMAND...]: the 99th percentile at 1,000 claims a second, in ms
latency()
{
    printf '%s\n' '\set m random(1000000000, 1000000000000000)' \
        "$(message_in inbox "id(:m)" "")" >"$work/claim.sql"
    rm -f "$work"/latency.*
    "${@:-true}" &
    pgbench -n -M prepared -c 2 -R 1000 -T "$seconds" -l --log-prefix="$work/latency" \
        -f "$work/claim.sql" >/dev/null
    wait $!
    awk '{ print $3 - $7 }' "$work"/latency.* | sort -n |
        awk '{ v[NR] = $1 } END { printf "%.2f", v[int(NR * 0.99)] / 1000 }'
}

# Packs what has arrived, and makes maintenance rebuild the largest filter, without a pause.
churn()
{
    sql <<SQL
DO \$\$
DECLARE
    stop timestamptz := clock_timestamp() + '$seconds s';
    largest bigint;
BEGIN
    WHILE clock_timestamp() < stop LOOP
        SELECT segment_id INTO largest FROM idem_history_segment
        WHERE parent_id IS NULL AND records IS NULL ORDER BY filter_keys DESC LIMIT 1;
        UPDATE idem_history_segment SET parent_id = NULL WHERE parent_id = largest;
        DELETE FROM idem_history_segment WHERE segment_id = largest;
        DELETE FROM idem_history_filter WHERE segment_id = largest;
        CALL maintain();
        PERFORM idem_pack();
        COMMIT;
    END LOOP;
END \$\$;
SQL
}

cat <<TEXT
## Growth

Each inbox holds 14 days of random UUIDs, and the duplicates are of packed records. The memory is the most
that maintenance has used. The latency is the 99th percentile at 1,000 claims a second.

| Records | Bytes per record | Filters | New claim, pages | Duplicate, pages | Memory, MB |
|--:|--:|--:|--:|--:|--:|
TEXT
for rows in ${SIZES:-1000000 10000000 50000000}; do
    memory=$(peak_memory fill "$rows" uuid4 inbox)
    filters=$(sql -c "SELECT count(*) FROM idem_history_segment WHERE parent_id IS NULL")
    bytes=$(bytes_per_record inbox)
    new_pages=$(pages_per_claim $((2 * rows)) 1)
    packed_pages=$(pages_per_claim 1 $((rows / 2000)))
    new=$(cpu_per_claim $((rows + 1)) 1)
    packed=$(cpu_per_claim 1 $((rows / 100000)))
    quiet=$(latency)
    busy=$(latency churn)
    echo "| $rows | $bytes | $filters | $new_pages | $packed_pages | $memory |"
    echo "| $rows | $new | $packed | $quiet | $busy |" >>"$work/timings"
done
cat <<TEXT

| Records | New claim, µs | Duplicate, µs | Latency, ms | Latency during maintenance, ms |
|--:|--:|--:|--:|--:|
$(cat "$work/timings")

Command: \`make bench BENCH=inbox_size\`.
TEXT
