#!/bin/bash
# The .NET runner compared with a bare loop on a plain inbox table.
#
# Dotnet: bench/dotnet/build

set -eu -o pipefail
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"
. "$here/../test/support/sandbox.sh"

program=$IDEM_SANDBOX/dotnet/Overhead/Overhead.dll
[ -e "$program" ] || die "this needs the .NET SDK 10"
rounds=${ROUNDS:-11}
messages=${MESSAGES:-1000}

own_server "fsync = on" "shared_buffers = 1GB"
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
    dotnet "$program" "$rounds" "$messages"
sql -c "DROP DATABASE runner_dotnet"
echo
echo "Command: \`make bench BENCH=runner_dotnet\`."
