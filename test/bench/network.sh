#!/bin/bash
# Whole transactions over a network: claim, work and commit in one round trip,
# beside other ways; and what each way loses or doubles when consumers are killed.

set -eu
. "$(dirname "$0")/lib.sh"

rounds=${ROUNDS:-100}
seconds=${SECONDS_EACH:-0.05}
kills=${KILLS:-1000}

read -r port redis_port far_port far_redis <<<"$(
    python3 -c '
import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(4)]
print(*(s.getsockname()[1] for s in sockets))')"
own_server "listen_addresses = '127.0.0.1'" "port = $port" "max_connections = 60"
export PGPORT=$port
start_own
create
sql -f "$here/peers.sql" >/dev/null
sql -c "SELECT count(idem_claim(message_id, consumer)) FROM plain_inbox" \
    -c "CREATE TABLE done (message int)" >/dev/null

redis-server --bind 127.0.0.1 --port "$redis_port" --unixsocket "$work/redis" \
    --save '' --dir "$work" >"$work/redis.log" &
redis=$!
for program in bench/network lib/wire; do
    gcc -O2 -I"$(pg_config --includedir)" -o "$work/${program#*/}" \
        "$here/../$program.c" -lpq -pthread
done

# over DELAY COMMAND...: with a network of so many microseconds; 0: sockets
over()
{
    local delay=$1 wires=

    shift
    rm -f "$work"/wire.*
    if [ "$delay" -eq 0 ]; then
        REDIS=$work/redis "$@"
        return
    fi
    "$work/wire" "$far_port" "$PGPORT" "$delay" >"$work/wire.log" &
    wires=$!
    "$work/wire" "$far_redis" "$redis_port" "$delay" >"$work/wire.redis" &
    wires="$wires $!"
    until grep -q ready "$work/wire.log" && grep -q ready "$work/wire.redis"; do
        sleep 0.01
    done
    PGHOST=127.0.0.1 PGPORT=$far_port REDIS=$far_redis "$@"
    kill $wires
    wait $wires 2>/dev/null || true
}

# rates DELAY CLIENTS DUPLICATES PREFETCH WAY...: all ways in turn, in many short
# rounds: the host takes time away, though seldom from all of a median
rates()
{
    local delay=$1 clients=$2 duplicates=$3 prefetch=$4 column=0 way

    shift 4
    over "$delay" "$work/network" rate "$clients" "$duplicates" "$prefetch" \
        "$seconds" "$rounds" "$@" >"$work/rates"
    for way; do
        column=$((column + 1))
        cut -d ' ' -f $column "$work/rates" >"$work/rate.$way"
    done
}

# best WAY...: the one that processes most
best()
{
    local way

    for way; do
        echo "$(median <"$work/rate.$way") $way"
    done | sort -n | tail -n 1 | cut -d ' ' -f 2
}

# to WAY...: one round trip in its best form, to the best of these
to()
{
    paste "$work/rate.$(best pipeline statement)" "$work/rate.$(best "$@")" |
        awk '{ printf "%.2f\n", $1 / $2 }' | median
}

cat <<EOF
## One round trip

Messages per second for a claim, one UPDATE and the commit, through libpq and a proxy that delays
traffic. In a pipeline, the plain table uses an INSERT that fails on a duplicate; in one statement it
uses ON CONFLICT. Redis gets \`SET … NX EX\` before the UPDATE.

| Round trip | Clients | Duplicates | Separate statements | Pipeline | One statement | No inbox | Plain table, pipeline | Plain table, one statement | Redis |
|---|---|---|---|---|---|---|---|---|---|
EOF
ratios=
# add_ratio NAME RATIO
add_ratio()
{
    ratios="$ratios| $1 | $2 |"$'\n'
}
while read -r delay clients duplicates; do
    rates "$delay" "$clients" "$duplicates" 1 statements pipeline statement handler insert conflict redis
    where="$(calc "$delay / 1000" %g) ms, $clients client$([ "$clients" -eq 1 ] || echo s), $duplicates % duplicates"
    printf '| %s ms | %d | %d %%' "$(calc "$delay / 1000" %g)" "$clients" "$duplicates"
    for way in statements pipeline statement handler insert conflict redis; do
        printf ' | %s' "$(median <"$work/rate.$way")"
    done
    echo ' |'
    case $delay,$clients,$duplicates in
        0,1,0)
            add_ratio "statement by statement, $where" "$(to statements)"
            add_ratio "no inbox, $where" "$(to handler)"
            add_ratio "plain table, $where" "$(to insert conflict)"
            add_ratio "Redis, $where" "$(to redis)" ;;
        0,1,10)
            add_ratio "plain table, $where" "$(to insert conflict)" ;;
        0,8,0)
            add_ratio "no inbox, $where" "$(to handler)" ;;
        500,1,0)
            add_ratio "statement by statement, $where" "$(to statements)"
            add_ratio "Redis, $where" "$(to redis)" ;;
    esac
done <<EOF
0 1 0
0 1 10
0 8 0
500 1 0
500 1 10
2000 1 0
EOF
cat <<EOF

Throughput of the faster single-trip form:

| Compared with | Ratio |
|---|---|
$ratios
### Prefetched messages

| 100 messages at a time, messages per second | 0 ms | 0.5 ms |
|---|---|---|
EOF
# prefetched NAME CLIENTS PREFETCH WAY
prefetched()
{
    rates 0 "$2" 0 "$3" "$4"
    printf '| %s | %s' "$1" "$(median <"$work/rate.$4")"
    rates 500 "$2" 0 "$3" "$4"
    printf ' | %s |\n' "$(median <"$work/rate.$4")"
}
prefetched "one after the other, in one round trip each" 1 1 pipeline
prefetched "eight connections, likewise" 8 1 pipeline
prefetched "a pipeline of 100 transactions" 1 100 pipeline
prefetched "\`idem_claim_many()\`, one transaction" 1 100 many
cat <<EOF

### Consumers killed

$kills consumers, each killed (SIGKILL) at the next point of its loop: before anything is
sent, after each thing sent, after each answer, before the acknowledgement. The broker
delivers each message again.

| | lost | doubled |
|---|---|---|
EOF
while IFS=: read -r way name; do
    sql -c "TRUNCATE done"
    over 0 "$work/network" kill "$way" "$kills"
    sql -F ' | ' -c "SELECT '| $name', $kills - count(*), count(*) FILTER (WHERE n > 1) || ' |'
        FROM (SELECT count(*) AS n FROM done GROUP BY message) m"
done <<EOF
pipeline:\`idem_claim_strict()\` in a pipeline
insert:plain table in a pipeline
redis:Redis before the handler
handler:the handler without deduplication
EOF

# cost STATEMENT: what a thousand duplicates leave behind
cost()
{
    local xid wal lines dead before

    dead="SELECT sum(n_dead_tup) FROM pg_stat_user_tables"
    before=$(sql -c "$dead") lines=$(wc -l <"$work/log")
    xid=$(sql -c "SELECT pg_snapshot_xmax(pg_current_snapshot())")
    wal=$(wal_of duplicates "$1")
    xid=$(($(sql -c "SELECT pg_snapshot_xmax(pg_current_snapshot())") - xid))
    printf '%s | %d | %d | %d |\n' "$wal" "$xid" \
        "$(($(sql -c "$dead") - before))" "$(($(wc -l <"$work/log") - lines))"
}
duplicates()
{
    yes "$1" | head -1000 | psql -qX 2>/dev/null || true
}
known=$(sql -c "SELECT message_id FROM plain_inbox LIMIT 1")
cat <<EOF

### What duplicates leave behind

| a thousand duplicates | bytes of WAL | transaction ids | dead rows | lines in the log |
|---|---|---|---|---|
| \`idem_claim_strict()\` | $(cost "SELECT idem_claim_strict('$known', 'inventory.reserve-stock');")
| an INSERT that fails | $(cost "INSERT INTO plain_inbox VALUES ('$known', 'inventory.reserve-stock');")

### What a message costs the server

Thousands of instructions of the whole transaction, UPDATE and commit included, counted
by callgrind: nearly the same from run to run, whoever else uses the machine.

| | new | duplicate |
|---|---|---|
EOF
kill $redis
stop_own
valgrind --tool=callgrind --callgrind-out-file="$work/callgrind.%p" \
    postgres -D "$data" >"$work/valgrind.log" 2>&1 &
until pg_isready -q; do
    sleep 0.1
done
# instructions WAY MESSAGES DUPLICATES: of the server process for so many
instructions()
{
    local file

    file=$work/callgrind.$("$work/network" count "$@")
    until grep -qs ^totals "$file"; do
        sleep 0.1
    done
    sed -n 's/^totals: //p' "$file"
}
# each WAY DUPLICATES: of one message
each()
{
    calc "($(instructions "$1" 1200 "$2") - $(instructions "$1" 200 "$2")) / 1000000" %.0f
}
while IFS=: read -r way name; do
    echo "| $name | $(each "$way" 0) | $(each "$way" 100) |"
done <<EOF
statement:\`idem_claim_strict()\` in the UPDATE
pipeline:\`idem_claim_strict()\`, then the UPDATE
insert:plain table, an INSERT that fails, then the UPDATE
conflict:plain table, INSERT … ON CONFLICT in the UPDATE
EOF
stop_own
wait
cat <<EOF

Command: \`make bench BENCH=network\`. Medians of $rounds rounds of $seconds s, fsync off.
EOF
