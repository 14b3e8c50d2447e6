#!/bin/bash
# The instructions that the server spends on each runner's claim, counted by callgrind.
# The runners are those of the contract suite's drivers.
#
# Packages: npm=npm python3-psycopg
# Npm: pg@8.23.1
# Dotnet: test/runner/contract/drivers/dotnet/Driver.csproj

top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/inbox.sh
. "$top/bench/inbox.sh"
. "$top/test/support/clients.sh"

rows=${ROWS:-1000000}
messages=${MESSAGES:-1000}
drivers=$top/test/runner/contract/drivers

# per_transaction COMMAND...: the median of the command's transactions, in thousands of
# instructions.  The median leaves out its start, and the polls of a retry loop.
per_transaction()
{
    rm -f "$work"/profiles/*
    "$@" >/dev/null
    grep -rhm 1 '^summary: ' "$work/profiles" | sort -nk 2 |
        awk '{ counts[NR] = $2 } END { print counts[int(NR / 2)] / 1000 }'
}

# row NAME COMMAND...
row()
{
    local total

    total=$(per_transaction "${send[@]}" "${@:2}")
    printf '| %s | %.0f | %.0f |\n' "$1" "$(calc "$total - $baseline")" "$total"
}

install_node_client
own_server "shared_buffers = 512MB"
start_own
fill "$rows" uuid4 inbox
stop_own

mkdir "$work/profiles"
valgrind --tool=callgrind --callgrind-out-file="$work/profiles/%p" \
    --dump-after=ProcArrayEndTransaction postgres -D "$data" 2>"$work/log" &
until pg_isready -q; do
    kill -0 $!
    sleep 1
done
export PGPORT=5432
send=(/usr/bin/python3 "$top/bench/clients/new_messages.py" "$consumer" "$messages")
baseline=$(per_transaction "${send[@]}" sql "SELECT %(id)s::text")

cat <<TEXT
## Instructions per message in a runner

Thousands of instructions that the server spends on a new message whose handler does nothing, with
$rows records. The claim's share includes the fingerprint and the time limits. It is what the
transaction costs more than one with a prepared \`SELECT \$1\`.

| Client | Claim | Whole transaction |
|---|--:|--:|
TEXT
row "SQL, without time limits" sql \
    "SELECT idem_claim(%(id)s::text, %(consumer)s::text, idem_fingerprint(%(body)s::bytea))"
row "Python, threads" driver /usr/bin/python3 "$drivers/python/with_threads.py" python
row "Python, asyncio" driver /usr/bin/python3 "$drivers/python/with_asyncio.py" asyncio
row Node.js driver node "$drivers/node.js" node
[ ! -e "$sandbox/dotnet/Driver" ] || row .NET driver dotnet "$sandbox/dotnet/Driver/Driver.dll" dotnet
stop_own
wait
cat <<TEXT

Command: \`make bench BENCH=runner_instructions\`. Counted by callgrind; medians of $messages messages.
TEXT
