#!/bin/bash
# Stream positions compared with a plain inbox table (WAL) and with a
# conditional upsert (instructions); their size; the cost of an old snapshot.
#
# MESSAGES: per WAL measurement.  ROWS: messages for the size measurement.

set -eu -o pipefail
shopt -s inherit_errexit
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

messages=${MESSAGES:-30000}
total=${ROWS:-10000000}
checkpoints=5
consumer=inventory.reserve-stock

own_server "full_page_writes = on" "checkpoint_timeout = 1h" \
    "max_prepared_transactions = 1"
start_own
create
sql >/dev/null <<SQL
SELECT idem_register('$consumer');
CREATE TABLE plain_position (
	stream_position bigint NOT NULL, updated_at timestamptz NOT NULL,
	consumer text COLLATE "C", stream text COLLATE "C",
	PRIMARY KEY (consumer, stream)
) WITH (fillfactor = 70);
SQL

# The statements for transaction number i.  Messages rotate over 12 streams.
plain="INSERT INTO plain_inbox VALUES (offsets(i), '$consumer') ON CONFLICT DO NOTHING"
arguments="'orders-' || i % 12, i / 12, '$consumer', nullif(i / 12 - 1, -1)"
single="ASSERT idem_claim_position($arguments) = 'claimed'"
bounded="ASSERT idem_claim_position($arguments, '1 s') = 'claimed'"
poll="ASSERT bool_and(outcome = 'claimed') FROM idem_claim_positions('orders-' || i % 12,
    ARRAY(SELECT generate_series(i / 12 * 100, i / 12 * 100 + 99)),
    '$consumer', nullif(i / 12 * 100 - 1, -1))"

# transactions STATEMENT FIRST COUNT
transactions()
{
    sql -c "DO \$\$ BEGIN FOR i IN $2 .. $2 + $3 - 1 LOOP $1; COMMIT; END LOOP; END \$\$"
}

# wal_per_message STATEMENT MESSAGES_PER_TRANSACTION: after as many messages
# again have populated the tables
wal_per_message()
{
    local count=$((messages / $2 / checkpoints)) round bytes=0

    sql -c "TRUNCATE plain_inbox, idem_stream"
    transactions "$1" 0 $((count * checkpoints))
    for ((round = checkpoints; round < 2 * checkpoints; round++)); do
        sql -c CHECKPOINT
        bytes=$((bytes + $(wal_of transactions "$1" $((round * count)) "$count")))
    done
    calc "$bytes / ($count * $checkpoints * $2)" %.1f
}

# compare LABEL OURS THEIRS
compare()
{
    echo "| $1 | $2 | $3 | $(calc "$2 / $3") |"
}

# instructions STATEMENT FIRST COUNT: of a single-user server that runs the
# statement in COUNT transactions, with stream, position and after
instructions()
{
    local i

    {
        echo "PREPARE c(text, bigint, bigint) AS ${1//$'\n'/ }"
        for ((i = $2; i < $2 + $3; i++)); do
            echo "EXECUTE c('orders-$((i % 12))', $((i / 12)), $((i / 12 - 1)))"
        done
    } | valgrind --tool=callgrind --callgrind-out-file="$work/callgrind" \
        postgres --single -D "$data" postgres >"$work/output" 2>&1
    if grep -E 'ERROR|FATAL|WARNING|duplicate|out_of_order' "$work/output" >&2; then
        return 1
    fi
    awk '/^(summary|totals):/ { print $2; exit }' "$work/callgrind"
}

# instructions_each STATEMENT: per transaction, without the server's startup
instructions_each()
{
    local few many

    few=$(instructions "$1" 12 200)
    many=$(instructions "$1" 212 1200)
    echo $(((many - few) / 1000))
}

# state LABEL: the table's size, and the buffers that one more claim touches
state()
{
    local claim="SELECT idem_claim_position('orders-0', $total + 1000000, '$consumer')"
    local buffers size

    buffers=$(sql -c "BEGIN; $claim; ROLLBACK" \
        -c "BEGIN; EXPLAIN (ANALYZE, BUFFERS) $claim; ROLLBACK" |
        sed -n 's/.*Buffers: shared hit=\([0-9]*\).*/\1/p' | sed -n 1p)
    size=$(sql -c "SELECT pg_total_relation_size('idem_stream') / 1024")
    echo "| $1 | $size | $buffers |"
}

cat <<TEXT
## Ordered streams

Messages rotate over 12 streams. WAL is in bytes per message and includes commit
records and the full-page images of a checkpoint every $((messages / checkpoints)) messages. The
plain inbox table commits each message and starts with $messages rows. Its cleanup,
which positions do not need, is one DELETE of those rows and a VACUUM.

| measurement | positions | baseline | ratio |
|---|---|---|---|
TEXT
insert_wal=$(wal_per_message "$plain" 1)
sql -c CHECKPOINT
cleanup_wal=$(wal_of sql -c "DELETE FROM plain_inbox WHERE received_at <
    (SELECT received_at FROM plain_inbox ORDER BY 1 OFFSET $messages LIMIT 1)" \
    -c "VACUUM plain_inbox")
plain_wal=$(calc "$insert_wal + $cleanup_wal / $messages" %.1f)
wal=$(wal_per_message "$single" 1)
compare "WAL; baseline: plain inbox table, never cleaned up" "$wal" "$insert_wal"
compare "WAL; baseline: plain inbox table with cleanup" "$wal" "$plain_wal"
wal=$(wal_per_message "$poll" 100)
compare "WAL in polls of 100" "$wal" "$plain_wal"
wal=$(wal_per_message "$bounded" 1)
compare "WAL with max_wait" "$wal" "$plain_wal"

sql -c "TRUNCATE idem_stream"
transactions "$single" 0 12
stop_own
empty=$(instructions_each "SELECT \$1")
claim=$(instructions_each "SELECT idem_claim_position(\$1, \$2, '$consumer', \$3)")
upsert=$(instructions_each "INSERT INTO plain_position AS p VALUES (\$2, now(), '$consumer', \$1)
    ON CONFLICT (consumer, stream) DO UPDATE SET stream_position = \$2, updated_at = now()
    WHERE p.stream_position < \$2 AND p.stream_position >= \$3 RETURNING true")
compare "instructions added to a transaction; baseline: conditional upsert" \
    $((claim - empty)) $((upsert - empty))
compare "instructions of the whole transaction" "$claim" "$upsert"

cat <<TEXT

Autovacuum is off.

| state | table and index, kB | buffers per claim |
|---|---|---|
TEXT
start_own
sql -c "TRUNCATE idem_stream"
transactions "$poll" 0 $((total / 100))
state "$total messages in polls of 100"
sql -c "TRUNCATE idem_stream"
transactions "$single" 0 $((total / 50))
state "$((total / 50)) messages, one per transaction"

# A prepared transaction holds back pruning just as an old snapshot does.
sql -c "TRUNCATE idem_stream" \
    -c "BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'old'" >/dev/null
transactions "$single" 0 $((messages / 10))
state "$((messages / 10)) transactions behind an old snapshot"
transactions "$single" $((messages / 10)) $((messages - messages / 10))
state "$messages transactions behind an old snapshot"
sql -c "ROLLBACK PREPARED 'old'"
state "after the snapshot is released"

cat <<TEXT

Command: \`make bench BENCH=streams\`.
TEXT
