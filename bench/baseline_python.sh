#!/bin/bash
# The Python runner compared with that of the last release, or of the commit BASELINE, on one inbox.
#
# Packages: python3-psycopg
# Baseline: yes

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"

rounds=${ROUNDS:-21}
messages=${MESSAGES:-2000}

# measure TREE FLAVOR
measure()
{
    PGDATABASE=baseline_python PYTHONPATH=$1/clients/python/src \
        /usr/bin/python3 "$top/bench/clients/handle.py" "$2" "$messages"
}

sql -c "CREATE DATABASE baseline_python"
sql -d baseline_python -c "CREATE EXTENSION idem_inbox" \
    -c "CREATE TABLE stock (id int PRIMARY KEY, copies int8) WITH (fillfactor = 50)" \
    -c "INSERT INTO stock SELECT generate_series(0, 999), 0"
cat <<TEXT
## The Python runner, compared with $(sed -n 's/^version = "\(.*\)"/\1/p' "$BASELINE_BUILD/src/clients/python/pyproject.toml")

Ten slots on psycopg, on a local socket with \`fsync = $(sql -c "SHOW fsync")\`. Each message updates one row. The figures are
ratios to the baseline, in $rounds alternating rounds of $messages messages.

| | rate | the client's CPU time for a message |
|---|--:|--:|
TEXT
for flavor in threads asyncio; do
    for round in $(seq "$rounds"); do
        ((round % 2)) || ours=$(measure "$top" "$flavor")
        theirs=$(measure "$BASELINE_BUILD/src" "$flavor")
        ((round % 2 == 0)) || ours=$(measure "$top" "$flavor")
        echo "$ours $theirs"
    done >"$work/rounds"
    echo "| $flavor | $(awk '{ print $1 / $3 }' "$work/rounds" | confidence %.3f)" \
        "| $(awk '{ print $2 / $4 }' "$work/rounds" | confidence %.3f) |"
done
sql -c "DROP DATABASE baseline_python"
echo
echo "Command: \`make bench BENCH=baseline_python\`."
