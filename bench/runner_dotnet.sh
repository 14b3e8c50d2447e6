#!/bin/bash
# The .NET runner compared with a bare loop on a plain inbox table, and on RabbitMQ
# with Wolverine's durable inbox.  SYSTEMS=none omits the second part.
#
# Packages: rabbitmq-server
# Dotnet: bench/dotnet/build bench/frameworks/build

set -eu -o pipefail
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"
. "$here/../test/support/sandbox.sh"
. "$here/../test/support/rabbitmq.sh"

sandbox=$IDEM_SANDBOX
frameworks=$sandbox/dotnet/OptimizedFrameworks/Frameworks.dll
[ -e "$frameworks" ] || die "this needs the .NET SDK 10"
rounds=${ROUNDS:-11}
messages=${MESSAGES:-1000}
broker_rounds=3
broker_messages=$((10 * messages))
warm=$((2 * messages))

# rate SYSTEM: messages per second from RabbitMQ, between the first and the last commit
rate()
{
    local consumer last=$((warm + broker_messages)) deadline=$((SECONDS + ${PATIENCE:-600}))

    export QUEUE=$1.$BASHPID
    sql -d postgres -c "SET client_min_messages = warning" \
        -c "DROP DATABASE IF EXISTS shop WITH (FORCE)" -c "CREATE DATABASE shop"
    sql -d shop <<SQL
CREATE EXTENSION idem_inbox;
CREATE TABLE stock_item (id int PRIMARY KEY, reserved int NOT NULL) WITH (fillfactor = 40);
INSERT INTO stock_item SELECT generate_series(1, $last), 0;
ANALYZE stock_item;
SQL
    dotnet "$frameworks" "$1" 16 >"$work/consumer.log" 2>&1 &
    consumer=$!
    until grep -qx ready "$work/consumer.log"; do
        kill -0 "$consumer" || die "$1 did not start: $(cat "$work/consumer.log")"
        sleep 0.1
    done
    dotnet "$frameworks" publish 1 "$last" 100000 >/dev/null
    while [ "$(sql -d shop -c "SELECT min(reserved) FROM stock_item")" = 0 ] &&
        [ "$SECONDS" -lt "$deadline" ]; do
        sleep 1
    done
    kill -KILL "$consumer"
    wait "$consumer" 2>/dev/null || true
    [ "$(sql -d shop -c "SELECT every(reserved = 1) FROM stock_item")" = t ] ||
        die "$1 has not processed every message once"
    sql -d shop -c "SELECT round(count(*) / extract(epoch FROM max(t) - min(t))) FROM (
        SELECT pg_xact_commit_timestamp(xmin) t FROM stock_item WHERE id > $warm) s"
}

own_server "fsync = on" "track_commit_timestamp = on" "shared_buffers = 1GB"
start_own
sql -c "CREATE DATABASE runner_dotnet"
PGDATABASE=runner_dotnet create
sql -d runner_dotnet -c "
    CREATE TABLE stock_item (id int PRIMARY KEY, reserved int NOT NULL) WITH (fillfactor = 40);
    INSERT INTO stock_item SELECT generate_series(0, 9999), 0;
    ANALYZE stock_item"
cat <<TEXT
## The .NET runner

Npgsql with ten slots on a local socket, \`fsync = $(sql -c "SHOW fsync")\` and no broker.
Each message is new and updates one row. Rates are medians of $rounds alternating rounds of
$messages messages.

| measure | result | compared with | ratio |
|---|--:|--:|--:|
TEXT
NPGSQL="Host=$PGHOST;Port=${PGPORT:-5432};Username=$PGUSER;Database=runner_dotnet" \
    dotnet "$sandbox/dotnet/Overhead/Overhead.dll" "$rounds" "$messages" runner
sql -c "DROP DATABASE runner_dotnet"

if [ "${SYSTEMS:-}" != none ]; then
    trap 'jobs -p | xargs -r kill 2>/dev/null || true
          pg_ctl -D "$data" -s -m immediate stop 2>/dev/null || true; rm -rf "$work"' EXIT
    read -r amqp dist epmd <<<"$(free_ports 3)"
    # Another benchmark of this run may have used the sandbox's folder for its broker.
    sandbox=$work start_rabbitmq "$amqp" "$dist" "$epmd"
    export AMQP_URL=amqp://guest:guest@127.0.0.1:$amqp/%2F
    export NPGSQL="Host=$work;Port=${PGPORT:-5432};Username=postgres;Database=shop"
    alternate "$broker_rounds" "rate idem_runner" "rate wolverine_durable"
    ratio=$(calc "$ratio" %.2f)
    cat <<TEXT
| messages per second from RabbitMQ / Wolverine's durable inbox | $ours | $theirs | $ratio |

In the last row, both have EF Core, 16 handlers and durable commits, and every tenth message is
delivered twice. Those are medians of $broker_rounds rounds of $broker_messages messages.
TEXT
fi
echo
echo "Command: \`make bench BENCH=runner_dotnet\`."
