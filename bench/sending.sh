#!/bin/bash
# A handler that writes one row and sends one message, under idem_inbox and under
# the outboxes of Wolverine and NServiceBus.  Each program drains a full queue.
#
# Packages: rabbitmq-server
# Dotnet: bench/frameworks/Frameworks.csproj examples/nservicebus/Sales.csproj

set -eu -o pipefail
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"
. "$here/../test/support/sandbox.sh"
. "$here/../test/support/rabbitmq.sh"

sandbox=$IDEM_SANDBOX
frameworks=$sandbox/dotnet/Frameworks/Frameworks.dll
[ -e "$frameworks" ] || die "this needs the .NET SDK 10"
messages=${MESSAGES:-10000}
rounds=${ROUNDS:-3}
systems=${SYSTEMS:-npgsql masstransit wolverine_inline wolverine_durable nservicebus_inbox nservicebus_outbox}
declare -A names=(
    [npgsql]="idem_inbox, Npgsql | RabbitMQ"
    [masstransit]="idem_inbox, MassTransit | RabbitMQ"
    [wolverine_inline]="Wolverine's outbox, inline listener | RabbitMQ"
    [wolverine_durable]="Wolverine's outbox, durable inbox | RabbitMQ"
    [nservicebus_inbox]="idem_inbox, NServiceBus | files"
    [nservicebus_outbox]="NServiceBus's outbox | files"
)

own_server "fsync = on" "max_connections = 200" "wal_keep_size = 4GB" "shared_buffers = 1GB"
trap 'kill $(jobs -p) 2>/dev/null || true
      pg_ctl -D "$data" -s -m immediate stop 2>/dev/null || true; rm -rf "$work"' EXIT
start_own
read -r amqp dist epmd <<<"$(free_ports 3)"
start_rabbitmq "$amqp" "$dist" "$epmd"
export AMQP_URL=amqp://guest:guest@127.0.0.1:$amqp/%2F
export NPGSQL="Host=$work;Port=${PGPORT:-5432};Username=postgres;Database=shop"

create_database()
{
    sql -d postgres -c "SET client_min_messages = warning" \
        -c "DROP DATABASE IF EXISTS shop WITH (FORCE)" -c "CREATE DATABASE shop"
    sql -d shop -f "$here/../examples/schema.sql" -f - <<SQL
CREATE TABLE stock_item (id int PRIMARY KEY, reserved int NOT NULL) WITH (fillfactor = 40);
INSERT INTO stock_item SELECT i, 0 FROM generate_series(1, $messages) i;
ANALYZE stock_item;
CREATE TABLE "Sales_OutboxData" (
	"MessageId" varchar(200) PRIMARY KEY, "Dispatched" boolean NOT NULL DEFAULT false,
	"DispatchedAt" timestamp, "PersistenceVersion" varchar(23), "Operations" jsonb NOT NULL);
CREATE INDEX ON "Sales_OutboxData" ("DispatchedAt") WHERE "Dispatched";
SQL
}

# The learning transport keeps a message as a header file and a body file.
fill_folder()
{
    local i id

    mkdir -p "$1/Sales/.bodies"
    for ((i = 1; i <= messages; i++)); do
        printf -v id '%08x-0000-7000-8000-000000000000' "$i"
        echo "<OrderPlaced xmlns=\"http://tempuri.net/Bookstore\"><OrderId>$i</OrderId></OrderPlaced>" \
            >"$1/Sales/.bodies/$id.body.txt"
        echo "{\"NServiceBus.MessageId\": \"$id\", \"NServiceBus.EnclosedMessageTypes\": \"Bookstore.OrderPlaced\"}" \
            >"$1/Sales/$id.metadata.txt"
    done
}

# progress SYSTEM: a query for the number of messages that are processed and whose
# outgoing message has left the outbox
progress()
{
    case $1 in
        nservicebus_outbox) echo 'SELECT count(*) FROM "Sales_OutboxData" WHERE "Dispatched"' ;;
        nservicebus_inbox) echo "SELECT count(*) - (SELECT count(*) FROM idem_outbox) FROM reservation" ;;
        wolverine_*) echo "SELECT sum(reserved) - (SELECT count(*) FROM wolverine.wolverine_outgoing_envelopes) FROM stock_item" ;;
        *) echo "SELECT sum(reserved) - (SELECT count(*) FROM idem_outbox) FROM stock_item" ;;
    esac
}

# reach QUERY COUNT: waits for that progress; prints it, the time and the WAL position
reach()
{
    sql -d shop -F ' ' <<SQL
CREATE FUNCTION pg_temp.reach() RETURNS bigint LANGUAGE plpgsql AS \$\$
DECLARE
	done bigint;
BEGIN
	FOR i IN 1..6000 LOOP
		BEGIN
			done := ($1);
		EXCEPTION WHEN undefined_table THEN
			done := 0;		-- the program has not created it yet
		END;
		IF done >= $2 THEN
			RETURN done;
		END IF;
		PERFORM pg_sleep(0.1);
	END LOOP;
	RAISE 'only % messages were processed', done;
END \$\$;
SELECT done, extract(epoch FROM clock_timestamp()), pg_current_wal_flush_lsn() FROM pg_temp.reach() done;
SQL
}

# measure SYSTEM: appends its throughput to a file, and sets commits and wal.
# The first fifth of the messages warms the program up.
measure()
{
    local program first last from to started ended start_lsn end_lsn

    export QUEUE=$1.$round
    create_database
    if [[ $1 == nservicebus_* ]]; then
        fill_folder "$work/$QUEUE"
        dotnet "$sandbox/dotnet/Sales/Sales.dll" "${1#*_}" "$work/$QUEUE" >"$work/consumer.log" 2>&1 &
    else
        dotnet "$frameworks" fill "$messages"
        dotnet "$frameworks" "send_$1" 16 >"$work/consumer.log" 2>&1 &
    fi
    program=$!
    if ! { first=$(reach "$(progress "$1")" $((messages / 5))) && last=$(reach "$(progress "$1")" "$messages"); }; then
        tail "$work/consumer.log" >&2
        die "$1 did not finish"
    fi
    kill -KILL "$program"
    wait "$program" 2>/dev/null || true

    read -r from started start_lsn <<<"$first"
    read -r to ended end_lsn <<<"$last"
    calc "($to - $from) / ($ended - $started)" '%d\n' >>"$work/rates.$1"
    wal=$(sql -c "SELECT round(pg_wal_lsn_diff('$end_lsn', '$start_lsn') / ($to - $from))")
    commits=$(pg_waldump -p "$data/pg_wal" -s "$start_lsn" -e "$end_lsn" --stats=record |
        awk -v n=$((to - from)) '$1 == "Transaction/COMMIT" { printf "%.1f", $2 / n }')
}

cat <<EOF
## Sending

Each program drains a queue of $messages messages with a handler that writes one row and sends one message.
Commits are durable, and RabbitMQ confirms each message. Throughput is the median and range of $rounds
alternating runs. "Files" is NServiceBus's learning transport.

| System | Transport | Per second | Writing commits | WAL bytes |
|---|---|---|--:|--:|
EOF
for round in $(seq "$rounds"); do
    for system in $systems; do
        measure "$system"
        [ "$round" != "$rounds" ] || echo "| ${names[$system]} | $(spread %d <"$work/rates.$system") | $commits | $wal |"
    done
done
echo
echo "Command: \`make bench BENCH=sending\`."
