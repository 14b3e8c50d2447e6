#!/bin/bash
# What a runner that does not poll needs for its first message, and for each later one.
# KINDS chooses among "python node dotnet".  The statements are counted in the server's log.
#
# A new process creates the runner, and passes it a message with handle(), whose handler inserts
# one row.  The driver's and the handler's statements count too, and several statements in one query
# string count once.  The time for the first message begins when the runner is created.  That for
# the whole process also includes starting the language's runtime and loading the libraries.
#
# Packages: python3-psycopg npm=npm
# Npm: pg@8.23.1
# Dotnet: bench/cold_start/build

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

rounds=${ROUNDS:-11}
warm_messages=100
kinds=${KINDS:-python node dotnet}
declare -A names=([python]=Python [node]=Node.js [dotnet]=.NET)

# handle KIND MESSAGES: in a new process, which prints the milliseconds that its first message took.
handle()
{
    local -x PGDATABASE=cold_start PGUSER=cold_start

    case $1 in
        python) /usr/bin/python3 "$top/bench/cold_start/handle.py" "$2" ;;
        node) node "$top/bench/cold_start/handle.js" "$2" ;;
        dotnet) dotnet "$sandbox/dotnet/cold_start/handle.dll" "$2" "Host=$PGHOST" ;;
    esac 2>"$work/errors" || { cat "$work/errors" >&2; return 1; }
}

# statements KIND MESSAGES
statements()
{
    local before

    before=$(wc -l <"$sandbox/server.log")
    sql -c "ALTER ROLE cold_start SET log_statement = 'all'"
    handle "$@" >/dev/null || return
    sql -c "ALTER ROLE cold_start RESET log_statement"
    tail -n "+$((before + 1))" "$sandbox/server.log" | grep -cE 'LOG:  (statement:|execute )'
}

# row KIND
row()
{
    local cold all began

    cold=$(statements "$1" 1)
    all=$(statements "$1" $((1 + warm_messages)))
    for _ in $(seq "$rounds"); do
        began=$(date +%s%3N)
        handle "$1" 1 >>"$work/$1.first"
        echo $(($(date +%s%3N) - began)) >>"$work/$1.process"
    done
    echo "| ${names[$1]} | $cold | $(calc "($all - $cold) / $warm_messages" %.1f) |" \
        "$(spread %.0f <"$work/$1.first") | $(spread %.0f <"$work/$1.process") |"
}

[[ $kinds != *node* ]] || install_node_client
sql -c "CREATE ROLE cold_start LOGIN" -c "CREATE DATABASE cold_start OWNER cold_start"
sql -1 -d cold_start -U cold_start -c "CREATE SCHEMA inbox" -c "SET search_path = inbox" \
    -f "$top/portable/idem_inbox.sql" -c "SELECT inbox.idem_setup('{webhooks}')" \
    -c "CREATE TABLE public.payment (invoice text)" >/dev/null
cat <<TEXT
| Runner | Statements, cold | Statements, warm | First message (ms) | Whole process (ms) |
|---|--:|--:|--:|--:|
TEXT
for kind in $kinds; do
    row "$kind"
done
sql -c "DROP DATABASE cold_start (FORCE)" -c "DROP ROLE cold_start"
echo
echo "The times are the median and the range of $rounds processes. Command: \`make bench BENCH=cold_start\`."
