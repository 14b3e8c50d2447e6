#!/bin/bash
# Durable throughput of a full inbox compared with the tuned table.  While either
# side runs, it expires as many records as it receives.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-20000000}
rounds=${ROUNDS:-5}
export SECONDS_EACH=${SECONDS_EACH:-30}

own_server "checkpoint_timeout = 5min"
start_own
fill "$rows" uuid4 inbox tuned
sql <<SQL
CREATE TABLE stock_item (id int PRIMARY KEY, reserved bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);
INSERT INTO stock_item SELECT generate_series(1, 10000);
CREATE TABLE progress AS SELECT 0::bigint AS expired;
SQL
sed -i '/^\(autovacuum\|fsync\|max_wal_size\|full_page_writes\) = /d' "$data/postgresql.conf"

# script SYSTEM BATCH
script()
{
    local ids="ARRAY(SELECT uuid4_of(:m + i) FROM generate_series(1, $2::bigint) i)"

    printf '%s\n' '\set m random(1000000000, 1000000000000000)' '\set item random(1, 10000)' 'BEGIN;'
    case $1,$2 in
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
    calc "$transactions * $2" %.0f
}

cat <<TEXT
## Throughput

Eight pgbench clients send BEGIN, a claim of random UUIDs, one UPDATE and a durable COMMIT, to a server
with stock settings and $rows records. Meanwhile each side expires as many records as arrive, and
idem_inbox packs, merges and vacuums. The runs are too short for autovacuum to reach the tuned table.

| \`shared_buffers\` | Batch | idem_inbox, messages per second | Tuned table | Ratio |
|---|--:|--:|--:|---|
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
        alternate "$rounds" "rate inbox $batch" "rate tuned $batch"
        echo "| $buffers | $batch | $ours | $theirs | $(spread %.2f <"$work/ratios") |"
    done
done
cat <<TEXT

Command: \`make bench BENCH=transaction\`. Median and range of $rounds alternating rounds of $SECONDS_EACH s.
TEXT
