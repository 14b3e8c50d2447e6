#!/bin/bash
# The comparison of wal.sh with the daily partitions of daily.sql, for a busier inbox.  SIZES are the
# messages a day, and KINDS the ids.  days.sh describes the run.

# shellcheck source=bench/days.sh
. "$(dirname "$0")/days.sh"

set_checksums off

cat <<TEXT
## Daily partitions

This is the same simulation for a busier inbox, without compression or data checksums.

| Ids | Messages a day | Minutes between checkpoints | Extension, WAL bytes | Lock and probe, WAL bytes | Day from the message, WAL bytes |
|---|--:|--:|--:|--:|--:|
TEXT
for kind in ${KINDS:-uuid4 uuid7}; do
    for rate in ${SIZES:-2000000}; do
        start_over "$kind" "$rate"
        measure_extension
        measure_partitions probed
        measure_partitions dated
        for interval in $intervals; do
            echo "| $kind | $rate | $interval | ${wal[inbox,$interval]} | ${wal[probed,$interval]} | ${wal[dated,$interval]} |"
        done
        echo "| $kind | $rate | ${disk[inbox]} | ${disk[dated]} |" >>"$work/sizes"
    done
done
cat <<TEXT

| Ids | Messages a day | Extension, disk bytes per record | Partitions, disk bytes per record |
|---|--:|--:|--:|
$(cat "$work/sizes")

Above $shortcuts_above messages a day, $shared_by claims share a transaction, and $commit_bytes bytes are added for each commit saved.
The extension retains 14 days, but at most $most_records records. With that cap, its WAL lacks the
largest merges, and its unpacked rows take a larger share of the disk space.

Command: \`make bench BENCH=partitions\`.
TEXT
