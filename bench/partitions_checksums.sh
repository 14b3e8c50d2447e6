#!/bin/bash
# The WAL of partitions.sh with data checksums, which make a change of hint bits write a full-page image.
#
# Server: newest

# shellcheck source=bench/days.sh
. "$(dirname "$0")/days.sh"

intervals=5
set_checksums on

cat <<TEXT
### With data checksums

This is the same simulation on PostgreSQL $(sql -c "SHOW server_version"), with data checksums and a checkpoint every $intervals minutes.

| Ids | Messages a day | \`wal_compression\` | Extension, WAL bytes | Day from the message, WAL bytes |
|---|--:|---|--:|--:|
TEXT
for kind in ${KINDS:-uuid4 uuid7}; do
    for rate in ${SIZES:-70000}; do
        for compression in off lz4; do
            sql -c "ALTER DATABASE postgres SET wal_compression = $compression"
            start_over "$kind" "$rate"
            measure_extension
            measure_partitions dated
            echo "| $kind | $rate | $compression | ${wal[inbox,$intervals]} | ${wal[dated,$intervals]} |"
        done
    done
done
cat <<TEXT

Command: \`make bench BENCH=partitions_checksums\`.
TEXT
