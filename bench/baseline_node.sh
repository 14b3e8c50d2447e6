#!/bin/bash
# The Node.js runner compared with that of the last release, or of the commit BASELINE, on one inbox.
#
# Packages: npm=npm
# Npm: pg@8.23.1
# Baseline: yes

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
sandbox=$IDEM_SANDBOX
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

rounds=${ROUNDS:-61}
messages=${MESSAGES:-2000}

# ratio COLUMN: of today's figure to the baseline's.
ratio()
{
    awk -v column="$1" '{ print $column / $(column + 3) }' "$work/rounds" | confidence %.3f
}

install_node_client
mkdir "$top/node_modules/idem-inbox-baseline"
"$BASELINE_BUILD/src/clients/pack" node "$work/baseline" >"$work/pack.log" 2>&1 ||
    { cat "$work/pack.log" >&2; exit 1; }
tar -C "$top/node_modules/idem-inbox-baseline" --strip-components=1 -xf "$work"/baseline/*.tgz

sql -c "CREATE DATABASE baseline_node"
sql -d baseline_node -c "CREATE EXTENSION idem_inbox" \
    -c "CREATE TABLE stock (id int PRIMARY KEY, copies int8) WITH (fillfactor = 50)" \
    -c "INSERT INTO stock SELECT generate_series(0, 999), 0"
PGDATABASE=baseline_node node "$top/bench/clients/handle.js" "$rounds" "$messages" >"$work/rounds"
sql -c "DROP DATABASE baseline_node"
cat <<TEXT
## The Node.js runner, compared with $(node -p "require('$BASELINE_BUILD/src/clients/node/package.json').version")

Ten slots on node-postgres, on a local socket with \`fsync = $(sql -c "SHOW fsync")\`. Each message updates one row. The figures are
ratios to the baseline, in $rounds alternating rounds of $messages messages.

| rate | the client's CPU time for a message | round trips |
|--:|--:|--:|
| $(ratio 1) | $(ratio 2) | $(ratio 3) |

Command: \`make bench BENCH=baseline_node\`.
TEXT
