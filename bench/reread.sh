#!/bin/bash
# Reading old records in a full inbox: a topic that is consumed again, and a
# query for the last hour.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-10000000}
rounds=${ROUNDS:-5}
export SECONDS_EACH=${SECONDS_EACH:-5}

own_server "jit = off"
start_own
fill "$rows" uuid4 inbox tuned

# rate SYSTEM: messages per second
rate()
{
    local ids="ARRAY(SELECT uuid4_of(:m + i) FROM generate_series(1, 100::bigint) i)" transactions

    {
        echo "\\set m random(0, $rows - 100)"
        case $1 in
            inbox) echo "SELECT count(*) FROM idem_claim_many($ids, '$consumer');" ;;
            tuned) echo "INSERT INTO tuned_inbox SELECT unnest($ids), now(), 1 ON CONFLICT DO NOTHING;" ;;
        esac
    } >"$work/script.sql"
    transactions=$(tps "$work/script.sql" 2)
    calc "$transactions * 100" %.0f
}

# buffers QUERY: how many it touches in a session that has run it before
buffers()
{
    sql -c "SET max_parallel_workers_per_gather = 0" -c "$1" -c "EXPLAIN (ANALYZE, BUFFERS) $1" |
        awk '/Buffers/ && !seen++ { for (i = 1; i <= NF; i++) if (split($i, part, "=") == 2) n += part[2]; print n }'
}

cat <<TEXT
## Rereading a topic

Two clients claim batches of 100 consecutive old messages, all duplicates, among $rows records.

| \`shared_buffers\` | idem_inbox, messages per second | Tuned table | Ratio |
|---|--:|--:|---|
TEXT
for size in 128MB 2GB; do
    echo "shared_buffers = $size" >>"$data/postgresql.conf"
    stop_own
    start_own
    [ $size = 128MB ] || sql >/dev/null <<SQL
CREATE EXTENSION pg_prewarm;
SELECT pg_prewarm(oid) FROM pg_class WHERE relname ~ '^(tuned_inbox|idem_history)' AND relkind IN ('r', 'i');
SQL
    alternate "$rounds" "rate inbox" "rate tuned"
    echo "| $size | $ours | $theirs | $(spread %.2f <"$work/ratios") |"
done
[ "$(sql -c "SELECT count(*) FROM idem_record")" = 0 ] || { echo "some messages were no duplicates" >&2; exit 1; }

# The inbox was filled on a simulated clock.  This moves each segment to the time of its messages.
sql <<SQL
UPDATE idem_history_segment s
SET packed_at = arrival(p.earlier + 1) - s.first_received * interval '1 microsecond'
FROM (SELECT segment_id, (sum(records) OVER (ORDER BY segment_id) - records)::bigint AS earlier FROM idem_segments) p
WHERE p.segment_id = s.segment_id;
SQL
recent="received_at > arrival($rows) - interval '1 hour'"
cat <<TEXT

Counting one consumer's records of the last hour touches $(buffers "SELECT count(*) FROM idem_inbox WHERE consumer = '$consumer' AND $recent") buffers in the view, and
$(buffers "SELECT count(*) FROM tuned_inbox WHERE consumer = 1 AND $recent") in the tuned table.

Command: \`make bench BENCH=reread\`. Median and range of $rounds alternating rounds of $SECONDS_EACH s.
TEXT
