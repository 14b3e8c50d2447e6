#!/bin/bash
# The memory that a runner and its backend need to park a failing message that is too large for
# a retry.  SIZES are in MB, KINDS are text and binary, and SYSTEMS are the runners.
#
# Packages: python3-psycopg npm=npm time
# Npm: pg@8.23.1
# Dotnet: bench/dotnet/build

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

runners=${SYSTEMS:-threads asyncio node dotnet}

# write_body KIND MB: text is JSON, with its many quotes; binary is like compressed data.
write_body()
{
    python3 - "$@" >"$work/body" <<'PYTHON'
import random, sys
kind, size = sys.argv[1], int(sys.argv[2]) << 20
random.seed(1)
part = random.randbytes(1 << 20) if kind == "binary" else "".join(
    f'{{"id":{random.getrandbits(40)},"title":"Dune"}},' for _ in range(40000)).encode()[:1 << 20]
sys.stdout.buffer.write(part * (size >> 20))
PYTHON
}

# measure RUNNER EDITION: sets outcome, and the peak sizes client and backend, in MB.
measure()
{
    local command

    case $1 in
        node) command=(node "$top/bench/clients/parking.js") ;;
        dotnet) command=(dotnet "$sandbox/dotnet/Overhead/Overhead.dll" 0 0 parking) ;;
        *) command=(/usr/bin/python3 "$top/bench/clients/parking.py" "$1") ;;
    esac
    sql -d "$2" -c "SELECT idem_reset()" >/dev/null
    : >"$work/log"
    outcome=$(PGDATABASE=$2 NPGSQL="Host=$PGHOST;Port=${PGPORT:-5432};Username=postgres;Database=$2" \
        /usr/bin/time -f %M -o "$work/client" "${command[@]}" "$work/body")
    client=$(($(cat "$work/client") / 1024))
    backend=$(($(sed -n 's/.*[^0-9]\([0-9]*\) kB max resident size/\1/p' "$work/log" | sort -n | tail -n 1) / 1024))
}

install_node_client
# Few shared buffers, because they count towards a backend's size.
own_server "shared_buffers = 8MB" "log_statement_stats = on"
start_own
sql -c "CREATE DATABASE extension" -c "CREATE DATABASE portable"
sql -d extension -c "CREATE EXTENSION idem_inbox"
sql -d portable -f "$top/portable/idem_inbox.sql" >/dev/null

cat <<TEXT
## Parking a large message

The peak resident size, in MB, while one redelivered message fails. That of the runner includes the message.

| body | runner | outcome | runner's process | backend, extension | backend, portable |
|---|---|---|--:|--:|--:|
TEXT
for kind in ${KINDS:-text binary}; do
    for size in ${SIZES:-100 300}; do
        write_body "$kind" "$size"
        for runner in $runners; do
            measure "$runner" extension
            row="| $size MB, $kind | $runner | $outcome | $client | $backend |"
            measure "$runner" portable
            echo "$row $backend |"
        done
    done
done
stop_own
echo
echo "Command: \`make bench BENCH=parking\`."
