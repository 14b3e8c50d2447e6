#!/bin/bash
# The Python runner compared with a bare loop around a plain inbox table.
#
# Packages: python3-psycopg

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

rounds=${ROUNDS:-21}
messages=${MESSAGES:-500}
read -r few many <<<"${SIZES:-5000 25000}"

sql -c "ALTER SYSTEM SET fsync = on" -c "SELECT pg_reload_conf()" >/dev/null
sql -c "CREATE DATABASE runner_python"
sql -d runner_python -c "CREATE EXTENSION idem_inbox" \
    -c "CREATE TABLE stock (id int PRIMARY KEY, copies int8) WITH (fillfactor = 50)" \
    -c "INSERT INTO stock SELECT generate_series(0, 999), 0" \
    -c "CREATE TABLE plain_inbox (consumer text, message_id text,
            received_at timestamptz DEFAULT now(), PRIMARY KEY (consumer, message_id))"
cat <<TEXT
## The Python runner

Ten slots on psycopg, compared with ten bare loops around a plain inbox table, on a local socket
with \`fsync = $(sql -c "SHOW fsync")\`. Each message updates one row. Rates are messages per second, and medians of
$rounds alternating rounds of $messages. Memory is the resident size after $few and $many
messages, of which 1 in 100 fails once.

| | round trips | plain table | rate | plain table | ratio | replayed letters | to the rate | memory (MB) |
|---|--:|--:|--:|--:|--:|--:|--:|--:|
TEXT
for flavor in threads asyncio; do
    PGDATABASE=runner_python /usr/bin/python3 "$top/bench/clients/runner.py" \
        "$flavor" "$rounds" "$messages" "$few" "$many"
done
sql -c "DROP DATABASE runner_python" -c "ALTER SYSTEM RESET fsync" -c "SELECT pg_reload_conf()" >/dev/null
echo
echo "Command: \`make bench BENCH=runner_python\`."
