#!/bin/bash
# Each package's relay compared with a hand-written one in the same language, which deletes
# 100 rows of a plain table with SKIP LOCKED, publishes them concurrently and commits.
# Messages have 200 bytes, fsync is on, and RabbitMQ has one durable queue.  The relay's options
# are the defaults, except where a row sets publish_concurrency.
#
#     SYSTEMS="asyncio node"   only these of: asyncio threads node dotnet
#     KINDS=imitated           only these of: imitated RabbitMQ Kafka memory
#
# A program takes a broker, the rounds and the messages.  The broker is "imitated", RabbitMQ's URL or
# Kafka's address.  It prints "round THEIRS OURS" in messages per second, and then "latency SECONDS".
# IN_FLIGHT, unless it is empty, is the relay's publish_concurrency.
# With the broker "memory", it only publishes that many messages, and prints its peak size in kB.
#
# Packages: python3-psycopg python3-pika python3-confluent-kafka librdkafka-dev rabbitmq-server npm=npm
# Npm: pg@8.23.1
# Dotnet: bench/clients/dotnet_relay/build

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/sandbox.sh"
. "$top/test/support/clients.sh"
. "$top/test/support/rabbitmq.sh"

rounds=${ROUNDS:-5}
messages=${MESSAGES:-20000}
systems=${SYSTEMS:-asyncio threads node dotnet}
[ -e "$IDEM_SANDBOX/dotnet/Relay" ] || systems=${systems/dotnet/}
kinds=${KINDS:-imitated RabbitMQ Kafka memory}
declare -A titles=([asyncio]="Python, asyncio" [threads]="Python, threads" [node]=Node.js [dotnet]=.NET)
declare -A brokers=([imitated]=imitated)

# program SYSTEM ARGUMENT...
program()
{
    case $1 in
        asyncio | threads) /usr/bin/python3 "$top/bench/clients/relay.py" "$@" ;;
        node) node "$top/bench/clients/relay.js" "${@:2}" ;;
        dotnet) dotnet "$IDEM_SANDBOX/dotnet/Relay/Relay.dll" "${@:2}" ;;
    esac
}

start_brokers()
{
    local port dist_port epmd_port

    if [[ $kinds == *RabbitMQ* ]]; then
        read -r port dist_port epmd_port <<<"$(free_ports 3)"
        sandbox=$IDEM_SANDBOX start_rabbitmq "$port" "$dist_port" "$epmd_port"
        brokers[RabbitMQ]=amqp://127.0.0.1:$port
    fi
    if [[ $kinds == *Kafka* ]]; then
        gcc -o "$work/kafka_mock" "$top/test/examples/e2e/kafka_mock.c" -lrdkafka
        coproc mock { exec "$work/kafka_mock" orders 4 2>/dev/null; }
        read -r "brokers[Kafka]" <&"${mock[0]}"
    fi
}

empty_queue()
{
    /usr/bin/python3 -c '
import pika, sys
channel = pika.BlockingConnection(pika.URLParameters(sys.argv[1])).channel()
channel.queue_declare("orders", durable=True)
channel.queue_purge("orders")' "${brokers[RabbitMQ]}"
}

# middle EXPRESSION: its median over the rounds
middle()
{
    awk "/^round/ { print $1 }" "$work/out" | median
}

# row SYSTEM KIND [IN_FLIGHT]
row()
{
    [ "$2" != RabbitMQ ] || empty_queue
    IN_FLIGHT=${3:-} program "$1" "${brokers[$2]}" "$rounds" "$messages" >"$work/out"
    # shellcheck disable=SC2016
    printf '| %s | %s | %.0f | %.0f | %.2f | %.0f |\n' "${titles[$1]}" "$2${3:+, $3 in flight}" \
        "$(middle '$2')" "$(middle '$3')" "$(middle '$3 / $2')" "$(awk '/^latency/ { print 1000 * $2 }' "$work/out")"
}

[[ $systems != *node* ]] || sandbox=$IDEM_SANDBOX install_node_client
start_brokers
sql -c "ALTER SYSTEM SET fsync = on" -c "SELECT pg_reload_conf()" -c "CREATE DATABASE relay" >/dev/null
export PGDATABASE=relay
sql >/dev/null <<'SQL'
CREATE EXTENSION idem_inbox;
SELECT idem_register('web');
CREATE TABLE plain_outbox (id bigserial PRIMARY KEY, destination text, body bytea);
CREATE PROCEDURE fill_plain(how_many int) LANGUAGE sql AS $$
    TRUNCATE plain_outbox;
    INSERT INTO plain_outbox (destination, body)
    SELECT 'orders', repeat('x', 200)::bytea FROM generate_series(1, how_many) $$;
CREATE PROCEDURE fill_outbox(how_many int) LANGUAGE sql AS $$
    TRUNCATE idem_outbox;
    SELECT count(idem_enqueue_text('web', 'orders', repeat('x', 200), NULL, mod(n, 1000)::text))
    FROM generate_series(1, how_many) n $$;
SQL

cat <<TEXT
## Relays

Each relay drains $messages messages with 1,000 ordering keys, and the hand-written one keeps no order. The imitated
broker takes 1 to 5 ms, and Kafka is a mock cluster. The rates come from $rounds rounds, and
the latency is the median time from the commit of a single message to its confirmation.

| Package | Broker | Hand-written, messages per second | Relay, messages per second | Ratio | Latency, ms |
|---|---|--:|--:|--:|--:|
TEXT
for system in $systems; do
    for kind in ${kinds/memory/}; do
        [ "$system $kind" = "node Kafka" ] || row "$system" "$kind"
        [ "$kind" != RabbitMQ ] || row "$system" "$kind" 500
    done
done

if [[ $kinds == *memory* ]]; then
    sql -c "CALL fill_outbox(1000000)" >/dev/null
    printf '\nWith a million messages waiting, a process that publishes 50,000 of them peaks at this size.\n\n'
    printf '| Package | MB |\n|---|--:|\n'
    for system in $systems; do
        echo "| ${titles[$system]} | $(($(program "$system" memory 1 50000) / 1024)) |"
    done
fi

sql -d postgres -c "DROP DATABASE relay" -c "ALTER SYSTEM RESET fsync" -c "SELECT pg_reload_conf()" >/dev/null
echo
echo "Command: \`make bench BENCH=relay\`."
