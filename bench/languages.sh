#!/bin/bash
# The Java and Go examples compared with bare loops on a plain inbox table.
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

rounds=${ROUNDS:-31}
messages=${MESSAGES:-1000}
warm_up=20

# measure NAME COMMAND...: the command prints the two rates of each round.
measure()
{
    sql -c "SELECT idem_reset()" -c "TRUNCATE plain_inbox" -c "CHECKPOINT" >/dev/null
    "${@:2}" $((warm_up + rounds)) "$messages" | tail -n "$rounds" >"$work/rates"
    # A message that failed would have been stored, and acknowledged all the same.
    [ "$(sql -c "SELECT count(*) FROM idem_letter")" -eq 0 ]
    printf '| %s | %.0f | %.0f | %.2f |\n' "$1" "$(cut -d ' ' -f 1 "$work/rates" | median)" \
        "$(cut -d ' ' -f 2 "$work/rates" | median)" "$(awk '{ print $1 / $2 }' "$work/rates" | median)"
}

javac -d "$work" "$top/examples/java/Inbox.java" "$top/bench/clients/Rates.java"
compile_go rates "$top/bench/clients/rates.go"
own_server "fsync = on" "full_page_writes = on" "listen_addresses = '127.0.0.1'"
PGPORT=$(free_ports 1)
export PGPORT
start_own
create
sql -c "CREATE TABLE stock (book int PRIMARY KEY, copies int) WITH (fillfactor = 50)" \
    -c "INSERT INTO stock SELECT n, 1000 FROM generate_series(0, 9999) n" -c "ANALYZE stock"
cat <<TEXT
## Java and Go

Each example has ten slots and no broker. It is compared with ten bare loops, each of which inserts the id into a plain inbox table and does
the same work, without a fingerprint or a time limit. A message updates one row over TCP on loopback, and commits are durable.

| Example | Messages per second | The bare loops | Ratio |
|---|--:|--:|--:|
TEXT
measure "Java" java -cp "$java_libraries$work" Rates
measure "Go with pgx" "$sandbox/rates" pgx
measure "Go with lib/pq" "$sandbox/rates" postgres
stop_own
echo
echo "Command: \`make bench BENCH=languages\`. Medians of $rounds alternating rounds of $messages messages, after $warm_up to warm up."
