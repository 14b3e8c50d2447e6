#!/bin/bash
# The Python and Node.js packages compared with the same SQL through the bare driver.
#
# Packages: python3-psycopg npm=npm
# Npm: pg@8.23.1

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

rounds=${ROUNDS:-801}
messages=${MESSAGES:-10}

install_node_client
sql -c "CREATE DATABASE clients"
sql -d clients -c "CREATE EXTENSION idem_inbox" -c "CREATE TABLE effect (body bytea)"
cat <<TEXT
## The Python and Node.js packages

Messages per second with one client on a local socket and \`fsync = $(sql -c "SHOW fsync")\`. Each is new and
inserts one row. Medians of $rounds alternating rounds of $messages messages.

| driver | package | same SQL without it | ratio |
|---|--:|--:|--:|
TEXT
PGDATABASE=clients /usr/bin/python3 "$top/bench/clients/overhead.py" "$rounds" "$messages"
PGDATABASE=clients node "$top/bench/clients/overhead.js" "$rounds" "$messages"
sql -c "DROP DATABASE clients"
echo
echo "Command: \`make bench BENCH=clients\`."
