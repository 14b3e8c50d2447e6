#!/bin/bash
# One handler under several inboxes, frameworks' own ones among them: programs that
# run, fed by RabbitMQ.  Each system plays twice on a database of its own: with
# sixteen handlers, and with its process killed again and again.  KILLS=0 omits the
# second.
#
# A handler does one UPDATE, with a durable commit, and a warm-up comes first.  The programs
# that use EF Core create a context for each message.  The costs per message are those of
# the last run, without full-page images.  CAP's handler uses Npgsql directly, and runs on
# frameworks/RabbitMqTransport.cs.
#
# Packages: rabbitmq-server
# Dotnet: bench/frameworks/build

set -eu
. "$(dirname "$0")/lib.sh"
. "$here/../test/support/sandbox.sh"
. "$here/../test/support/rabbitmq.sh"

sandbox=$IDEM_SANDBOX
program=$sandbox/dotnet/OptimizedFrameworks/Frameworks.dll
[ -e "$program" ] || die "this needs the .NET SDK 10"
messages=${MESSAGES:-20000}
kills=${KILLS:-5}
rounds=${ROUNDS:-3}

own_server "fsync = on" "track_commit_timestamp = on" "max_connections = 100" \
    "wal_keep_size = 4GB" "shared_buffers = 1GB"
trap 'kill $(jobs -p) 2>/dev/null || true
      kill -KILL "${consumer:-}" 2>/dev/null || true
      pg_ctl -D "$data" -s -m immediate stop 2>/dev/null || true; rm -rf "$work"' EXIT
start_own
read -r amqp dist epmd <<<"$(free_ports 3)"
start_rabbitmq "$amqp" "$dist" "$epmd"
export AMQP_URL=amqp://guest:guest@127.0.0.1:$amqp/%2F
export NPGSQL="Host=$work;Username=postgres;Database=shop"

# fresh NAME ITEMS: a database and a queue, as if nothing had happened
fresh()
{
    export PGDATABASE=postgres QUEUE=$1
    sql -c "SET client_min_messages = warning" \
        -c "DROP DATABASE IF EXISTS shop WITH (FORCE)" -c "CREATE DATABASE shop"
    export PGDATABASE=shop
    sql -f "$here/../test/support/maintain.sql"
    sql >/dev/null <<SQL
SET client_min_messages = warning;
CREATE EXTENSION idem_inbox;
CREATE TABLE stock_item (id int PRIMARY KEY, reserved int NOT NULL) WITH (fillfactor = 40);
INSERT INTO stock_item SELECT i, 0 FROM generate_series(1, $2) i;
-- the inbox as people write it with EF Core, with the index that its clean-up needs
CREATE TABLE inbox_message (
	message_id	uuid,
	consumer	text,
	received_at	timestamptz NOT NULL,
	PRIMARY KEY (message_id, consumer)
);
CREATE INDEX ON inbox_message (received_at);
VACUUM ANALYZE;
SQL
}

# start SYSTEM HANDLERS: its process, until it consumes
start()
{
    dotnet "$program" "$@" >"$work/consumer.log" 2>&1 &
    consumer=$!
    until grep -qx ready "$work/consumer.log"; do
        kill -0 "$consumer" 2>/dev/null || { cat "$work/consumer.log" >&2; return 1; }
        sleep 0.1
    done
}

# end: as a crash does
end()
{
    kill -KILL "$consumer"
    wait "$consumer" 2>/dev/null || true
    consumer=
}

# publish FIRST LAST PER_SECOND: and waits until all have been done, or nothing
# has happened for so many seconds as PATIENCE says
publish()
{
    local left=-1 before moved=$SECONDS

    dotnet "$program" publish "$@"
    until [ "$left" = 0 ] || [ $((SECONDS - moved)) -gt "${PATIENCE:-30}" ]; do
        sleep 0.3
        before=$left
        # the server may be restarting
        left=$(sql -c "SELECT count(*) FROM stock_item WHERE reserved = 0 AND id BETWEEN $1 AND $2" 2>/dev/null) || true
        [ "$left" = "$before" ] || moved=$SECONDS
    done
}

# drain: waits until all messages are acknowledged, or for a minute
drain()
{
    local deadline=$((SECONDS + 60))

    until [ "$(/usr/lib/rabbitmq/bin/rabbitmqctl -q list_queues name messages | awk -v q="$QUEUE" '$1 == q { print $2 }')" = 0 ]; do
        [ "$SECONDS" -lt "$deadline" ] || break
        sleep 1
    done
}

# describe_stall SYSTEM: what may explain why it has left messages unprocessed
describe_stall()
{
    echo "$1 has left messages unprocessed; on a busy machine, raise PATIENCE"
    tail -n 40 "$work/consumer.log"
    /usr/lib/rabbitmq/bin/rabbitmqctl -q list_queues name messages messages_unacknowledged | awk '$2 != 0'
    grep -oE '(ERROR|FATAL): .*' "$work/log" | sort | uniq -c
    [[ $1 != wolverine_* ]] ||
        sql -c "SELECT status, count(*) FROM wolverine.wolverine_incoming_envelopes GROUP BY 1"
} >&2

# flow FIRST LAST: messages per second
flow()
{
    sql -c "SELECT round(count(*) / extract(epoch FROM max(t) - min(t)))
            FROM (SELECT pg_xact_commit_timestamp(xmin) t FROM stock_item
                  WHERE reserved > 0 AND id BETWEEN $1 AND $2) s"
}

# inbox_size: of all tables but the work's
inbox_size()
{
    sql -c "SELECT sum(pg_total_relation_size(oid)) FROM pg_class
            WHERE relkind = 'r' AND oid >= 16384 AND relname <> 'stock_item'"
}

# clean SYSTEM: what it does with records that have expired, all at once; those that
# DELETE leave the rest to VACUUM
clean()
{
    case $1 in
        efcore)
            sql -c "DELETE FROM inbox_message WHERE received_at < now()" -c "VACUUM inbox_message" ;;
        idem*)
            sql <<'SQL'
DO $$
BEGIN
	PERFORM idem_maintain();
	PERFORM idem_pack();
	CALL test.advance_clock('1 year');
	WHILE idem_maintain() <> 'nothing' LOOP
		COMMIT;
	END LOOP;
END
$$
SQL
            ;;
        cap)
            sql -c "DELETE FROM cap.received WHERE \"ExpiresAt\" < 'infinity'" -c "VACUUM cap.received" ;;
        wolverine_*)
            # the statement that it sends every few seconds, for those that it keeps
            sql <<'SQL'
DO $$
BEGIN
	LOOP
		DELETE FROM wolverine.wolverine_incoming_envelopes WHERE status = 'Handled' AND ctid IN (
			SELECT ctid FROM wolverine.wolverine_incoming_envelopes
			WHERE status = 'Handled' AND keep_until <= now() + interval '1 day' LIMIT 5000);
		EXIT WHEN NOT FOUND;
		COMMIT;
	END LOOP;
END
$$;
VACUUM wolverine.wolverine_incoming_envelopes
SQL
            ;;
    esac
}

# many_handlers SYSTEM: sets many, its messages per second, and costs, those of a message
many_handlers()
{
    local first=$((warm + 1)) last=$((warm + messages)) start size unprocessed

    fresh "$1.16.$round" "$last"
    size=$(inbox_size)
    start "$1" 16
    publish 1 $warm 100000
    start=$(sql -c "SELECT pg_current_wal_insert_lsn()")
    publish $first "$last" 100000
    unprocessed=$(sql -c "SELECT count(*) FROM stock_item WHERE reserved = 0")
    if [ "$unprocessed" != 0 ]; then
        describe_stall "$1"
        echo "- ${names[$1]}: $unprocessed in run $round" >>"$work/stalls"
    fi
    many=$(flow $first "$last")
    wal=$(sql -c "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '$start') / $messages")
    commits=$(pg_waldump -p "$data/pg_wal" -s "$start" -e "$(sql -c 'SELECT pg_current_wal_flush_lsn()')" --stats=record |
        awk -v n="$messages" '$1 == "Transaction/COMMIT" { print $2 / n }')
    size=$(calc "($(inbox_size) - $size) / $last")
    end

    cleaned=—
    [ "$1" = npgsql ] || cleaned=$(calc "$(wal_of clean "$1") / $last" %.0f)
    costs=$(printf '%.2f | %.0f | %.0f | %s' "$commits" "$wal" "$size" "$cleaned")
}

# effects: how many there are
effects()
{
    sql -c "SELECT sum(reserved) FROM stock_item"
}

# survive SYSTEM: sets what is lost and doubled if its process is killed two seconds after
# its first effect, again and again, and the server crashes once
survive()
{
    local publisher before killed=0

    fresh "$1.killed" "$messages"
    before=0
    start "$1" 16
    PATIENCE=150 publish 1 "$messages" $((messages / 20)) &
    publisher=$!
    while [ "$killed" -lt "$kills" ]; do
        while [ "$(effects)" = "$before" ] && kill -0 "$publisher" 2>/dev/null; do
            sleep 0.1
        done
        sleep 2
        kill -0 "$publisher" 2>/dev/null || break
        if [ "$killed" = 1 ]; then
            pg_ctl -D "$data" -l "$work/log" -m immediate -w -s restart
            sleep 1
        fi
        end
        killed=$((killed + 1))
        before=$(effects)
        start "$1" 16
    done
    wait "$publisher"
    drain
    sleep 2
    end
    survived=$(sql -F ' | ' -c "SELECT count(*) FILTER (WHERE reserved = 0),
        count(*) FILTER (WHERE reserved > 1) FROM stock_item")
    [[ $survived == "0 "* ]] || describe_stall "$1"
    echo "$1: killed $killed times, $SECONDS s" >&2
}

declare -A names=(
    [npgsql]="Npgsql, no deduplication"
    [efcore]="EF Core, plain inbox table"
    [idem_npgsql]="idem_inbox, Npgsql"
    [idem_efcore]="idem_inbox, EF Core"
    [idem_runner]="idem_inbox, runner with EF Core"
    [idem_wolverine]="idem_inbox, Wolverine's middleware"
    [cap]="CAP"
    [wolverine_inline]="Wolverine, EF Core transactions"
    [wolverine_durable]="Wolverine, durable inbox"
)
warm=${WARM_UP:-5000}

# version PACKAGE: of NuGet
version()
{
    sed -n "s/.*Include=\"$1\" Version=\"\(.*\)\".*/\1/p" "$here/frameworks/Frameworks.csproj"
}

systems=${SYSTEMS:-npgsql efcore idem_npgsql idem_efcore idem_runner idem_wolverine
    cap wolverine_inline wolverine_durable}

cat <<EOF
## Frameworks

Each program consumes $messages messages from RabbitMQ $(/usr/lib/rabbitmq/bin/rabbitmqctl -q version) with 16 handlers, and every tenth message is
delivered twice. The throughput is the median and the range of $rounds runs, and the other figures are per message.

| System | Messages per second | Commits | WAL bytes | Disk bytes | Cleanup WAL bytes |
|---|---|--:|--:|--:|--:|
EOF
for round in $(seq "$rounds"); do
    for system in $systems; do
        many_handlers "$system"
        echo "$many" >>"$work/rates.$system"
        [ "$round" = "$rounds" ] || continue
        echo "| ${names[$system]} | $(spread %d <"$work/rates.$system") | $costs |"
    done
done
if [ -e "$work/stalls" ]; then
    cat <<EOF

These messages were still unprocessed after ${PATIENCE:-30} seconds without progress, and the rates leave them out:

$(cat "$work/stalls")
EOF
fi
if [ "$kills" -gt 0 ]; then
    cat <<EOF

In a second run, the consumer is killed up to $kills times, and PostgreSQL crashes before the second kill:

| System | Unprocessed | Processed twice |
|---|--:|--:|
EOF
    for system in $systems; do
        survive "$system"
        echo "| ${names[$system]} | $survived |"
    done
fi
cat <<EOF

Command: \`make bench BENCH=frameworks\`.
Built with Npgsql's EF Core provider $(version Npgsql.EntityFrameworkCore.PostgreSQL), Wolverine $(version WolverineFx.Postgresql) and CAP $(version DotNetCore.CAP.PostgreSql).
EOF
