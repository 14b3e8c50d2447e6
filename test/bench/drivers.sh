#!/bin/bash
# Claim, work and commit in one round trip, in each driver: the consumers of
# examples/round-trip beside the same ones with an inbox by hand.

set -eu
. "$(dirname "$0")/lib.sh"
. "$here/../lib/rabbitmq.sh"
. "$here/../lib/rust.sh"

read -r port WIRE_PORT <<<"$(free_ports 2)"
own_server "listen_addresses = '127.0.0.1'" "port = $port"
export PGPORT=$port WIRE_PORT WIRE=$work/wire
start_own
create
sql -f "$here/../../examples/schema.sql"

gcc -O2 -o "$WIRE" "$here/../lib/wire.c" -pthread
for place in ours by_hand; do
    consumers=$here/drivers/$place
    gcc -O2 -I"$(pg_config --includedir)" -o "$consumers/libpq" "$consumers/libpq.c" -lpq
    GO111MODULE=off GOPATH=/usr/share/gocode go build -o "$consumers/pgx" "$consumers/pgx.go"
    build_rust "$consumers" "$consumers" --release
    if [ -e "$IDEM_SANDBOX/dotnet/$place" ]; then
        ln -s "$IDEM_SANDBOX/dotnet/$place" "$consumers/npgsql"
    fi
done

cat <<EOF
## One round trip, in each driver

Messages per second of the [round-trip examples](../examples/README.md#in-one-round-trip) without
fingerprints, and the ratio to the same program with a plain inbox table. Columns give the network's
round-trip time and the share of duplicates. Client and backend have one core each.

| driver | sends | 0 ms, 0 % | 0 ms, 10 % | 0.5 ms, 0 % | 0.5 ms, 10 % | 2 ms, 0 % | 2 ms, 10 % |
|---|---|---|---|---|---|---|---|
$(/usr/bin/python3 "$here/drivers.py" measure "$here/drivers")

Command: \`make bench BENCH=drivers\`. Medians of ${ROUNDS:-15} rounds of ${SECONDS_EACH:-0.2} s, fsync off.
EOF
stop_own
