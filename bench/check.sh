#!/bin/bash
# What idem_check() costs, for docs/operations/monitoring.md.
#
# The times are the backend's CPU time, which other work on the machine affects less than
# the elapsed time.  They omit waits for the disk.  Each round has a new session, as a
# scheduled job has.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rounds=${ROUNDS:-3}
own_server "shared_buffers = 1GB" "jit = off"
start_own

seconds_per_million()
{
    local cpu="split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::bigint"

    sql <<SQL
SELECT $cpu AS before \\gset
DO 'BEGIN ASSERT NOT EXISTS (SELECT FROM idem_check()); END';
SELECT $cpu - :before AS nanoseconds \\gset
SELECT :nanoseconds / 1000.0 / sum(records) FROM idem_segments;
SQL
}

cat <<TEXT
## Checking the history

Each inbox holds 14 days of random UUIDs. The times are the median and the range of $rounds rounds.

| Records | CPU seconds per million records |
|--:|--:|
TEXT
for rows in ${SIZES:-1000000 4000000}; do
    fill "$rows" uuid4 inbox
    for _ in $(seq "$rounds"); do
        seconds_per_million
    done >"$work/times"
    echo "| $rows | $(spread %.1f <"$work/times") |"
done
cat <<TEXT

Command: \`make bench BENCH=check\`.
TEXT
