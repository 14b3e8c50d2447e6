#!/bin/bash
# examples/python/tenants.py, with a database for each tenant, on a server with the
# default max_connections.  SIZES is the number of databases, which take 9 MB each.
#
# Each has the portable edition, and fsync is off.  A retry's delay is the time from when it is
# due until its handler begins.  Connections and threads are sampled about 20 times a second.
#
# Packages: python3-psycopg

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

own_server "max_connections = 100"
start_own
/usr/bin/python3 "$top/bench/clients/tenants.py" "${SIZES:-200}" \
    2>"$work/errors" || { tail -n 30 "$work/errors" >&2; exit 1; }
stop_own
echo
echo "Command: \`make bench BENCH=tenants\`."
