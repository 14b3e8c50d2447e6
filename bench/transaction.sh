#!/bin/bash
# Whole transactions: claim, work, commit, beside the same without any
# deduplication and with the inbox written by hand; a past behind them.

set -eu
. "$(dirname "$0")/lib.sh"

rounds=${ROUNDS:-3}
sql -f "$here/transaction/setup.sql" >/dev/null

# as many records as by hand, two thirds of them sealed
records=$(sql -c "SELECT count(*) FROM plain_inbox")
sql -c "SELECT count(idem_claim(message_id, consumer)) FROM (SELECT * FROM plain_inbox LIMIT $records * 2 / 3) m" >/dev/null
seal
build_filter
sql -c "SELECT count(idem_claim(message_id, consumer)) FROM plain_inbox" \
    -c "VACUUM ANALYZE plain_inbox, idem_generation_1, idem_generation_2" >/dev/null

# durable MODE: fsync and synchronous commits, or not waiting for the disk
durable()
{
    if [ "$1" = fsync ]; then
        sql -c "ALTER SYSTEM SET fsync = on" -c "ALTER SYSTEM SET synchronous_commit = on"
    else
        sql -c "ALTER SYSTEM SET fsync = on" -c "ALTER SYSTEM SET synchronous_commit = off"
    fi
    sql -c "SELECT pg_reload_conf()" -c CHECKPOINT >/dev/null
}

# compare SIDE BASELINE: the ratio of their rates, round by round
compare()
{
    paste "$work/$1.tps" "$work/$2.tps" | awk '{ print $1 / $2 }' | spread %.2f
}

cat <<EOF
## Whole transactions

pgbench sends BEGIN, a claim, one UPDATE and COMMIT as prepared statements over a local socket, with
random ids and $records existing records. Durable commits wait for the disk; asynchronous ones do not.
The last four columns are throughput ratios. The last two compare with the plain table after adding
\`idem_complete()\` as a fifth statement, and with four statements pipelined on both sides.

| Commits | Clients | Per second | To no inbox | To plain table | With completion | Pipelined |
|---|--:|--:|---|---|---|---|
EOF
for mode in fsync async; do
    durable $mode
    for clients in 1 8 32; do
        rm -f "$work"/*.tps
        sides=$(printf '%s\n' floor idem plain idem_complete plain_pipeline idem_pipeline)
        for _ in $(seq "$rounds"); do
            for side in $sides; do
                tps "$here/transaction/$side.sql" $clients >>"$work/$side.tps"
            done
            sides=$(tac <<<"$sides")
        done
        printf '| %s | %d | %.0f | %s | %s | %s | %s |\n' \
            "$([ $mode = fsync ] && echo durable || echo asynchronous)" \
            $clients "$(median <"$work/idem.tps")" "$(compare idem floor)" "$(compare idem plain)" \
            "$(compare idem_complete plain)" "$(compare idem_pipeline plain_pipeline)"
    done
done
cat <<EOF

Command: \`make bench BENCH=transaction\`. Median and range of $rounds rounds of ${SECONDS_EACH:-2} s.
EOF
sql -c "ALTER SYSTEM RESET fsync" -c "ALTER SYSTEM RESET synchronous_commit" \
    -c "SELECT pg_reload_conf()" >/dev/null
