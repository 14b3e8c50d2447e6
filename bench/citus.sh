#!/bin/bash
# What each way of scaling out costs: one server, Citus with one inbox, and Citus with an
# inbox per node.  Needs Citus; see test/support/citus.sh.

# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"
. "$here/../test/support/citus.sh"
set -eu -o pipefail

rounds=${ROUNDS:-7}
export SECONDS_EACH=${SECONDS_EACH:-5}
ports="5001 5002 5003"
if ! has_citus; then
    echo "$0: Citus is not installed, and CITUS names no other installation" >&2
    exit 1
fi

start_nodes()
{
    local port

    for port in $ports; do
        initdb -D "$work/$port" -U postgres -A trust -E UTF8 --locale=C -N >"$work/initdb.log"
        {
            citus_settings "$work"
            printf '%s\n' "port = $port" "max_worker_processes = 30"
        } >>"$work/$port/postgresql.conf"
        pg_ctl -D "$work/$port" -l "$work/$port/log" -w -s start
    done
}

stop_nodes()
{
    local port

    for port in $ports; do
        pg_ctl -D "$work/$port" -s -m immediate stop 2>/dev/null || true
    done
    rm -rf "$work"
}

# create_database NAME: on Citus, unless it is "single".
create_database()
{
    local port

    for port in $ports; do
        sql -p "$port" -c "SET client_min_messages = warning" -c "CREATE DATABASE $1"
        [ "$1" = single ] || sql -p "$port" -d "$1" -c "CREATE EXTENSION citus"
    done
    sql -d "$1" -c "CREATE TABLE stock_item (id int PRIMARY KEY, reserved bigint) WITH (fillfactor = 50)"
    [ "$1" = single ] || sql -d "$1" <<SQL
SELECT citus_set_coordinator_host('$work', 5001);
SELECT citus_add_node('$work', 5002), citus_add_node('$work', 5003);
SELECT create_distributed_table('stock_item', 'id');
SQL
    sql -d "$1" -c "INSERT INTO stock_item SELECT generate_series(1, 10000), 0" \
        -c "CREATE EXTENSION idem_inbox"
}

# script NAME CLAIM
script()
{
    printf '%s\n' '\set m random(1, 1000000000000000)' '\set item random(1, 10000)' 'BEGIN;' "$2" \
        'UPDATE stock_item SET reserved = reserved + 1 WHERE id = :item;' 'COMMIT;' >"$work/$1.sql"
}

# Clock ticks of CPU time that the coordinator's processes have used, those that ended included.
coordinator_ticks()
{
    local postmaster

    postmaster=$(head -n 1 "$work/5001/postmaster.pid")
    cat /proc/[0-9]*/stat 2>/dev/null | awk -v pid="$postmaster" '
        { own = $1; sub(/.*\) /, "") }
        own == pid || $2 == pid { ticks += $12 + $13 + $14 + $15 }
        END { print ticks }' || true
}

# measure SCRIPT DATABASE: appends to the files of results.  "single" has to come first.
measure()
{
    local before rate cpu

    before=$(coordinator_ticks)
    rate=$(PGDATABASE=$2 tps "$work/$1.sql" 8)
    cpu=$(calc "($(coordinator_ticks) - $before) / $(getconf CLK_TCK) / $SECONDS_EACH / $rate * 1e6")
    if [ "$2" = single ]; then
        single_rate=$rate single_cpu=$cpu
    fi
    echo "$rate" >>"$work/$1.$2.rate"
    echo "$cpu" >>"$work/$1.$2.cpu"
    calc "$rate / $single_rate" '%f\n' >>"$work/$1.$2.rate_ratio"
    calc "$cpu / $single_cpu" '%f\n' >>"$work/$1.$2.cpu_ratio"
}

# row TITLE SCRIPT DATABASE
row()
{
    local results=$work/$2.$3

    echo "| $1 | $(spread %.0f <"$results.rate") | $(spread %.2f <"$results.rate_ratio") |" \
        "$(spread %.0f <"$results.cpu") | $(spread %.2f <"$results.cpu_ratio") |"
}

trap stop_nodes EXIT
export PGHOST=$work PGPORT=5001
start_nodes
for database in single central routed; do
    create_database "$database" >/dev/null
done
sql -d central -c "SELECT idem_use_citus()" >/dev/null

claim="idem_claim(:m::bigint, 'inventory.reserve-stock')"
script none "SELECT :m::bigint;"
script plain "SELECT $claim;"
script routed "SELECT $claim FROM stock_item WHERE id = :item;"
for _ in $(seq "$rounds"); do
    measure plain single
    measure none routed
    measure plain central
    measure routed routed
done

cat <<TEXT
## Citus

Eight pgbench clients send BEGIN, a claim, one UPDATE and a durable COMMIT. A coordinator and two
workers share this machine with them. CPU time is that of the server to which they connect.

| Setup | Messages per second | To one server | CPU per message, µs | To one server |
|---|--:|--:|--:|--:|
$(row "One server" plain single)
$(row "Citus, no deduplication" none routed)
$(row "Citus, one inbox" plain central)
$(row "Citus, an inbox per node" routed routed)

Command: \`make bench BENCH=citus\`. Median and range of $rounds alternating rounds of $SECONDS_EACH s.
TEXT
