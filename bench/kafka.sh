#!/bin/bash
# The Kafka consumers compared with a serial loop, and behind a long lag.
#
# Packages: python3-confluent-kafka python3-psycopg librdkafka-dev python3-pytest
# Dotnet: test/runner/kafka/consumers/dotnet/Consumer.csproj

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

seconds=${SECONDS_EACH:-8}
lag=${MESSAGES:-1000000}
consumers=("Python=/usr/bin/python3 '$top/test/runner/kafka/consumers/consumer.py' python")
program=$IDEM_SANDBOX/dotnet/Consumer/Consumer.dll
[ ! -e "$program" ] || consumers+=(".NET=dotnet '$program'")

gcc -o "$IDEM_SANDBOX/kafka_mock" "$top/test/examples/e2e/kafka_mock.c" -lrdkafka
own_server "fsync = off"
start_own
sql -v edition=extension -f "$top/test/runner/kafka/schema.sql" >/dev/null

cat <<TEXT
## Kafka

Ten slots on librdkafka's mock cluster, with 40 keys and \`fsync = off\`. The rate is in records per second, for handlers
of 10 ms on one partition. The serial loop is in Python, and claims and handles one record at a time.

For the other columns, a consumer whose handler only inserts a row starts $lag records behind, on four partitions.
Memory is its resident size after $seconds, $((2 * seconds)) and $((3 * seconds)) seconds, when it is stopped. The last column counts the records that it stored
in the database before it handled them.

| | rate | serial loop | ratio | memory (MB) | records handled | stored first |
|---|--:|--:|--:|--:|--:|--:|
TEXT
PYTHONPATH+=:$top/test/runner/kafka:$top/test/support
/usr/bin/python3 "$top/bench/clients/kafka.py" "$seconds" "$lag" "${consumers[@]}"
echo
echo "Command: \`make bench BENCH=kafka\`."
