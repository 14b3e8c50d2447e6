#!/bin/bash
# The Java and Go examples compared with bare loops on a plain inbox table.
# With ROUNDS=41 it also measures their rates, which needs a quiet machine.
#
# Packages: javac=default-jdk-headless libpostgresql-jdbc-java go=golang-go
# Packages: golang-github-jackc-pgx-v4-dev golang-github-lib-pq-dev golang-github-rabbitmq-amqp091-go-dev

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/languages.sh"
. "$top/test/support/rabbitmq.sh"

rounds=${ROUNDS:-0}
messages=${MESSAGES:-500}
counted=500

reset()
{
    sql -c "SELECT idem_reset()" -c "TRUNCATE plain_inbox, stock" \
        -c "INSERT INTO stock SELECT n, 1000 FROM generate_series(0, 9999) n" \
        -c "VACUUM ANALYZE stock" -c "CHECKPOINT" >/dev/null
}

# rates NAME WARM_UP COMMAND...: a row of the rates.  WARM_UP is in messages for each side.
rates()
{
    local i side sides=() orders=("example bare" "bare example")

    for i in $(seq $(($2 / messages + rounds))); do
        read -ra side <<<"${orders[i % 2]}"
        sides+=("${side[@]}")
    done
    reset
    "${@:3}" "$messages" "${sides[@]}" | tail -n $((2 * rounds)) >"$work/rates"
    # A message that failed would have been stored, and acknowledged all the same.
    [ "$(sql -c "SELECT count(*) FROM idem_letter")" -eq 0 ]
    sed -n 's/^example //p' "$work/rates" >"$work/example"
    sed -n 's/^bare //p' "$work/rates" >"$work/bare"
    printf '| %s | %.0f | %.0f | %.2f |\n' "$1" "$(median <"$work/example")" "$(median <"$work/bare")" \
        "$(paste "$work/example" "$work/bare" | awk '{ print $1 / $2 }' | median)"
}

# costs NAME COMMAND...: a row of the costs.  Callgrind writes a file for each transaction.
costs()
{
    local side trips=() thousands=()

    for side in example bare; do
        reset
        rm -f "$work"/profiles/*
        "${@:2}" "$counted" "$side" >/dev/null
        awk '/^summary: / { instructions = $2 }
             /^calls=/ && callee == "cfn=ReadyForQuery" { trips += substr($1, 7) }
             /^cfn=/ { callee = $1 }
             /^totals: / { print instructions / 1000, trips + 0; trips = 0 }' "$work"/profiles/* >"$work/costs"
        thousands+=("$(cut -d ' ' -f 1 "$work/costs" | median)")
        trips+=("$(cut -d ' ' -f 2 "$work/costs" | median)")
    done
    printf '| %s | %d | %d | %.0f | %.0f |\n' "$1" "${trips[@]}" "${thousands[@]}"
}

javac -d "$work" "$top/examples/java/Inbox.java" "$top/bench/clients/Rates.java"
compile_go rates "$top/bench/clients/rates.go"
own_server "fsync = on" "full_page_writes = on" "listen_addresses = '127.0.0.1'"
PGPORT=$(free_ports 1)
export PGPORT
start_own
create
sql -c "CREATE TABLE stock (book int PRIMARY KEY, copies int) WITH (fillfactor = 50)"
java=(java -cp "$java_libraries$work" Rates)
cat <<TEXT
## Java and Go

Each example has ten slots and no broker, and a message updates one row. It is compared with ten bare loops on a plain inbox table, which have
no fingerprint or time limit, and do not check that the handler has left the transaction open.

TEXT
if [ "$rounds" -gt 0 ]; then
    echo "| Example | Messages per second | The bare loops | Ratio |"
    echo "|---|--:|--:|--:|"
    # The JVM keeps compiling for tens of thousands of messages.
    rates "Java" 50000 "${java[@]}"
    rates "Go with pgx" 2000 "$sandbox/rates" pgx
    rates "Go with lib/pq" 2000 "$sandbox/rates" postgres
    echo
fi
stop_own

mkdir "$work/profiles"
valgrind --tool=callgrind --callgrind-out-file="$work/profiles/%p" --compress-strings=no \
    --dump-after=ProcArrayEndTransaction postgres -D "$data" -c fsync=off 2>"$work/log" &
until pg_isready -q; do
    kill -0 $!
    sleep 1
done
cat <<TEXT
| Example | Round trips | The bare loops | Thousands of the server's instructions | The bare loops |
|---|--:|--:|--:|--:|
TEXT
costs "Java" "${java[@]}"
costs "Go with pgx" "$sandbox/rates" pgx
costs "Go with lib/pq" "$sandbox/rates" postgres
stop_own
wait
cat <<TEXT

Command: \`make bench BENCH=languages\`. The figures are medians of $counted messages, counted by callgrind.
TEXT
