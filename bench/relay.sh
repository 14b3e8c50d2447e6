#!/bin/bash
# The relay command's dispatcher and Python's Relay, compared with a hand-written relay.
#
# Packages: python3-psycopg

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

rounds=${ROUNDS:-5}
messages=${MESSAGES:-5000}

sql -c "ALTER SYSTEM SET fsync = on" -c "SELECT pg_reload_conf()" >/dev/null
sql -c "CREATE DATABASE relay"
sql -d relay -c "CREATE EXTENSION idem_inbox" -c "SELECT idem_register('web')" \
    -c "CREATE TABLE plain_outbox (id bigserial PRIMARY KEY, destination text, body bytea)" >/dev/null
cat <<TEXT
## Relays

Each relay drains $messages messages of 200 bytes with 1,000 ordering keys, on psycopg with asyncio and \`fsync = on\`. The broker is imitated, and confirms in 1 to 5 ms.
The hand-written relay deletes 100 rows of a plain table with \`SKIP LOCKED\`, publishes them concurrently and commits, so it keeps no order.
Rates are medians of $rounds alternating rounds. Latency is the median from a lone message's commit to its confirmation.

| Relay | Messages per second | To the hand-written one | Latency, ms |
|---|--:|--:|--:|
TEXT
PGDATABASE=relay /usr/bin/python3 "$top/bench/clients/relay.py" "$rounds" "$messages"
sql -c "DROP DATABASE relay" -c "ALTER SYSTEM RESET fsync" -c "SELECT pg_reload_conf()" >/dev/null
echo
echo "Command: \`make bench BENCH=relay\`."
