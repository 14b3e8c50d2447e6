#!/bin/bash
# Durable throughput of a full inbox compared with the tuned table.  While either
# side runs, it expires as many records as it receives.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-20000000}
rounds=${ROUNDS:-7}
export SECONDS_EACH=${SECONDS_EACH:-15}

own_server "checkpoint_timeout = 5min"
start_own
fill "$rows" uuid4 inbox tuned
sql <<SQL
CREATE TABLE stock_item (id int PRIMARY KEY, reserved bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);
INSERT INTO stock_item SELECT generate_series(1, 10000);
CREATE TABLE progress AS SELECT 0::bigint AS expired;
ALTER TABLE tuned_inbox SET (autovacuum_enabled = off);
SQL
sed -i '/^\(autovacuum\|fsync\|max_wal_size\|full_page_writes\) = /d' "$data/postgresql.conf"

# Seconds of VACUUM per message in a copy of the tuned table.  Autovacuum would
# start when a fifth is dead, and then run through the rounds of both sides.
vacuum_time()
{
    sql -d template1 -c "CREATE DATABASE copy TEMPLATE postgres STRATEGY file_copy"
    sql -d copy <<SQL
DELETE FROM tuned_inbox WHERE received_at <= arrival($rows / 5);
CHECKPOINT;
SELECT clock_timestamp() AS started \\gset
VACUUM (PARALLEL 0) tuned_inbox;
SELECT extract(epoch FROM clock_timestamp() - :'started') / ($rows / 5);
SQL
    sql -c "DROP DATABASE copy"
}

# script SYSTEM BATCH
script()
{
    local ids="ARRAY(SELECT uuid4_of(:m + i) FROM generate_series(1, $2::bigint) i)"

    printf '%s\n' '\set m random(1000000000, 1000000000000000)' '\set item random(1, 10000)' 'BEGIN;'
    case $1,$2 in
        none,1) echo "SELECT uuid4_of(:m)" ;;
        *,1) claim_in "$1" "uuid4_of(:m)" "now()" ;;
        inbox,*) echo "SELECT count(*) FROM idem_claim_many($ids, '$consumer')" ;;
        tuned,*) echo "INSERT INTO tuned_inbox SELECT unnest($ids), now(), 1 ON CONFLICT DO NOTHING" ;;
    esac
    printf '%s\n' ';' 'UPDATE stock_item SET reserved = reserved + 1 WHERE id = :item;' 'COMMIT;'
}

# upkeep SYSTEM BATCH: maintenance, once a second.  Each transaction id stands for one batch.
upkeep()
{
    local step="CALL pass(duration(messages)); COMMIT; CALL maintain();"

    [ "$1" != none ] || return 0
    [ "$1" = inbox ] || step="UPDATE progress SET expired = expired + messages RETURNING expired INTO messages;
        DELETE FROM tuned_inbox WHERE received_at <= arrival(messages);"
    sql <<SQL
DO \$\$
DECLARE
    stop timestamptz := clock_timestamp() + '$SECONDS_EACH s';
    seen bigint := txid_current();
    messages bigint;
BEGIN
    WHILE clock_timestamp() < stop LOOP
        COMMIT;
        PERFORM pg_sleep(1);
        COMMIT;
        messages := (txid_current() - seen) * $2;
        seen := txid_current();
        $step
    END LOOP;
END \$\$;
SQL
}

# rate SYSTEM BATCH: messages per second
rate()
{
    local transactions

    script "$1" "$2" >"$work/script.sql"
    sql -c CHECKPOINT
    upkeep "$1" "$2" &
    transactions=$(tps "$work/script.sql" 8)
    wait $!
    if [ "$1" = tuned ]; then
        calc "1 / (1 / ($transactions * $2) + $vacuum / $(nproc))" %.0f
    else
        calc "$transactions * $2" %.0f
    fi
}

stop_own
start_own
vacuum=$(vacuum_time)

cat <<TEXT
## Throughput

Eight pgbench clients send BEGIN, a claim of random UUIDs, one UPDATE and a durable COMMIT, to a server
with stock settings and $rows records. Meanwhile each side expires as many records as arrive, and
idem_inbox packs, merges and vacuums. The tuned table is charged $(calc "$vacuum * 1e6" %.1f) µs of one core per message
for VACUUM, timed with a fifth of it dead. The limit is the ratio without any deduplication.

| \`shared_buffers\` | Batch | idem_inbox, messages per second | Tuned table | Ratio | Limit |
|---|--:|--:|--:|---|---|
TEXT
for buffers in 128MB 4GB; do
    echo "shared_buffers = $buffers" >>"$data/postgresql.conf"
    stop_own
    start_own
    [ $buffers = 128MB ] || sql >/dev/null <<SQL
CREATE EXTENSION pg_prewarm;
SELECT pg_prewarm(oid) FROM pg_class WHERE relname ~ '^(tuned_inbox|idem_history)' AND relkind IN ('r', 'i');
SQL
    for batch in 1 100; do
        rm -f "$work"/{ours,theirs,ratios,limits}
        for _ in $(seq "$rounds"); do
            ours=$(rate inbox $batch)
            theirs=$(rate tuned $batch)
            echo "$ours" >>"$work/ours"
            echo "$theirs" >>"$work/theirs"
            calc "$ours / $theirs" '%f\n' >>"$work/ratios"
            [ $batch != 1 ] || calc "$(rate none 1) / $theirs" '%f\n' >>"$work/limits"
        done
        echo "| $buffers | $batch | $(median <"$work/ours") | $(median <"$work/theirs") |" \
            "$(spread %.2f <"$work/ratios") | $([ $batch != 1 ] || spread %.2f <"$work/limits") |"
    done
done
cat <<TEXT

Command: \`make bench BENCH=transaction\`. Median and range of $rounds alternating rounds of $SECONDS_EACH s.
TEXT
