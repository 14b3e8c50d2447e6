#!/bin/bash
# All instructions that a message costs the server with the .NET runner, counted by callgrind.
#
# Dotnet: bench/dotnet/build

set -eu -o pipefail
shopt -s inherit_errexit
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

program=$IDEM_SANDBOX/dotnet/Overhead/Overhead.dll
[ -e "$program" ] || { echo "this needs the .NET SDK 10" >&2; exit 1; }
messages=${MESSAGES:-300}

# count WORKLOAD [SETTING]: thousands of instructions per message.  A session's third profile is that
# of the counted messages.
count()
{
    rm -f "$work"/profiles/*
    NPGSQL="Host=$PGHOST;Username=$PGUSER;Database=postgres;${2:-}" dotnet "$program" 1 "$messages" count "$1"
    cat "$work"/profiles/*.3 | awk -v n="$messages" '/^summary: / { sum += $2 } END { printf "%.0f", sum / n / 1000 }'
}

# row NAME WORKLOAD
row()
{
    local with_reset without_reset

    with_reset=$(count "$2")
    without_reset=$(count "$2" "No Reset On Close=true")
    echo "| $1 | $with_reset | $without_reset |"
}

own_server "shared_buffers = 128MB"
start_own
create
sql -c "CREATE TABLE stock_item (id int PRIMARY KEY, reserved int NOT NULL) WITH (fillfactor = 40);
        INSERT INTO stock_item SELECT generate_series(0, 9999), 0;
        ANALYZE stock_item"
stop_own

mkdir "$work/profiles"
valgrind --tool=callgrind --callgrind-out-file="$work/profiles/%p" --dump-before=pg_sleep \
    postgres -D "$data" 2>"$work/log" &
until pg_isready -q; do
    kill -0 $!
    sleep 1
done

cat <<TEXT
## Instructions per message in .NET

Thousands of instructions that the server spends on a new message whose handler updates one row with an unprepared statement.
They include the connection's reset, and reading and deleting what the handler has sent. The bare loop inserts the id into a plain inbox table.

| Program | Npgsql's defaults | \`No Reset On Close\` |
|---|--:|--:|
TEXT
row "Bare loop" bare
row "Runner" runner
row "Runner, publishing one message" event
row "Runner, performing one effect" effect
stop_own
wait
cat <<TEXT

Command: \`make bench BENCH=dotnet_instructions\`. Counted by callgrind over $messages messages, one at a time.
TEXT
