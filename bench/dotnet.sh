#!/bin/bash
# The .NET packages compared with bare Npgsql and with an inbox entity in EF Core.
#
# Dotnet: bench/dotnet/build

set -eu -o pipefail
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

program=$IDEM_SANDBOX/dotnet/Overhead/Overhead.dll
rounds=${ROUNDS:-101}
messages=${MESSAGES:-100}

printf '## The .NET packages\n\n'
if [ ! -e "$program" ]; then
    echo "Not run: the .NET SDK 10 is not installed."
    exit
fi
cat <<TEXT
Messages per second with one client on a local socket and \`fsync = $(sql -c "SHOW fsync")\`. Every message is
new and inserts one row. Medians of $rounds alternating rounds of $messages messages.

| package / baseline | package | baseline | ratio |
|---|--:|--:|--:|
TEXT
sql -c "CREATE DATABASE dotnet"
sql -d dotnet -c "CREATE EXTENSION idem_inbox"
NPGSQL="Host=$PGHOST;Port=${PGPORT:-5432};Username=$PGUSER;Database=dotnet" \
    dotnet "$program" "$rounds" "$messages" |
    while IFS='|' read -r name package baseline quotient; do
        echo "| $name | $package | $baseline | $quotient |"
    done
sql -c "DROP DATABASE dotnet"
echo
echo "Command: \`make bench BENCH=dotnet\`."
