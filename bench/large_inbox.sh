#!/bin/bash
# What a session and maintenance cost when the inbox has hundreds of millions of records.  ROWS is
# their number.  The default takes over an hour to fill, and needs 35 bytes of disk for each record.
#
# The times are elapsed times, so they include reading from the disk.  Each claim has a transaction of its own.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-500000000}
buffers=${BUFFERS:-3GB}
sessions=5
[ "$rows" -ge 1000000 ] || { echo "ROWS must be at least 1000000" >&2; exit 1; }

own_server "shared_buffers = $buffers" "jit = off" "wal_level = minimal" "max_wal_senders = 0"
start_own
fill "$rows" uuid4
sql -v consumer="$consumer" -f "$here/large_inbox.sql"

# session NUMBER: the microseconds of each kind of claim, and the memory in MB, one a line
session()
{
    local new=$((rows + $1 * 200000))
    # The duplicates avoid the oldest tenth, part of which expires while the inbox is filled.
    local copy=$((rows / 10 + $1)) stride=$((rows * 9 / 10 / 10001))

    sql <<SQL
CALL time_claims($new, 1, 1, 'claimed');
CALL time_claims($new + 1, 1, 1000, 'claimed');
CALL time_claims($new + 1001, 1, 100000, 'claimed') \\g /dev/null
CALL time_claims($new + 101001, 1, 10000, 'claimed');
CALL time_claims($copy, $stride, 10000, 'duplicate');
SELECT sum(total_bytes) / 1e6 FROM pg_backend_memory_contexts;
SQL
}

time_health()
{
    sql <<'SQL'
SELECT clock_timestamp() AS before \gset
SELECT count(*) FROM idem_health() \g /dev/null
SELECT extract(epoch FROM clock_timestamp() - :'before');
SQL
}

# of_sessions COLUMN FORMAT [DIVISOR]
of_sessions()
{
    awk -v column="$1" -v divisor="${3:-1}" '{ print $column / divisor }' "$work/sessions" | spread "$2"
}

records()
{
    sql -c "SELECT sum(records) + (SELECT count(*) FROM idem_record) FROM idem_segments"
}

started=$SECONDS
sql -c "CALL fill_inbox($rows)"
minutes=$(calc "($SECONDS - $started) / 60" %.0f)
bytes=$(bytes_per_record inbox)

for n in $(seq "$sessions"); do
    figures=$(session "$n"; time_health)
    xargs <<<"$figures" >>"$work/sessions"
    sql -c "SELECT idem_pack()" -c "CALL maintain()" >/dev/null
done

before=$(records)
last_step=$(sql -c "SELECT count(*) FROM timed_step")
sql -c "CALL pass('1 day')" -c "CALL maintain()"
expired=$((before - $(records)))
expiry=$(sql -c "SELECT format('%s s, in %s steps', round(sum(seconds)), count(*)) FROM timed_step WHERE step > $last_step")

cat <<TEXT
### A large inbox

This inbox got $rows random UUIDs, 14 days' worth. They were inserted into \`idem_record\` and packed, which took
$minutes minutes. The server is PostgreSQL $(sql -c "SHOW server_version_num" | sed 's/....$//') with \`shared_buffers = $buffers\`, no fsync and minimal WAL, on
$(nproc) cores (\`$(lscpu | sed -n 's/^Model name: *//p' | head -n 1)\`). The figures with a range are the median and the range of $sessions new sessions.

| Measure | Result |
|---|--:|
| Disk space per record, bytes | $bytes |
| A session's first claim, ms | $(of_sessions 1 %.0f 1000) |
| Each of its next 1000 claims, µs | $(of_sessions 2 %.0f) |
| A new claim after its first 100000, µs | $(of_sessions 3 %.0f) |
| A duplicate of a packed record, µs | $(of_sessions 4 %.0f) |
| The session's memory, MB | $(of_sessions 5 %.1f) |
| \`idem_health()\`, s | $(of_sessions 6 %.2f) |
| Expiring $expired records after a day without maintenance | $expiry |
| The longest maintenance step, s | $(sql -c "SELECT round(max(seconds), 1) FROM timed_step") |

Command: \`make bench BENCH=large_inbox\`.
TEXT
