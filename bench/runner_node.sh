#!/bin/bash
# The Node.js runner compared with a bare loop on a plain inbox table.
#
# Packages: npm=npm
# Npm: pg@8.23.1

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

rounds=${ROUNDS:-31}
messages=${MESSAGES:-1000}

install_node_client
own_server "fsync = on" "full_page_writes = on"
start_own
create
cat <<TEXT
## The Node.js runner

node-postgres with ten slots on a local socket, \`fsync = $(sql -c "SHOW fsync")\` and no
broker. Each message is new and updates one row.
Rates are medians of $rounds alternating rounds of $messages messages.

| measure | result | compared with | ratio |
|---|--:|--:|--:|
TEXT
node --expose-gc "$top/bench/clients/runner.js" "$rounds" "$messages"
stop_own
echo
echo "Command: \`make bench BENCH=runner_node\`."
