#!/bin/bash
# WAL per claim with checkpoints as far apart as in production, and disk space.
# ROWS is the number of messages in one retention period.

set -eu
shopt -s inherit_errexit
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

rows=${ROWS:-1000000}
intervals=${ROUNDS:-8}
consumer=inventory.reserve-stock
# The messages of 5 minutes, if ROWS arrive in 14 days.
between=$((rows * 5 / (14 * 24 * 60)))
[ "$between" -gt 0 ] || { echo "ROWS must be at least 4032" >&2; exit 1; }

own_server "full_page_writes = on" "checkpoint_timeout = 1d" "shared_buffers = 1GB" "jit = off"
start_own
create
repeatable_uuids
sql -c "SELECT idem_register('$consumer')" >/dev/null
methods=$(sql -c "SELECT m FROM unnest('{off,pglz,lz4,zstd}'::text[]) m, pg_settings
                  WHERE name = 'wal_compression' AND m = ANY (enumvals)")

# wal_per_message STATEMENT: runs it for each new id m after the first $used,
# in a transaction each.
wal_per_message()
{
    local first

    for ((first = used + 1; first <= used + intervals * between; first += between)); do
        cat <<SQL
SET wal_compression = $method;
CHECKPOINT;
SELECT pg_current_wal_insert_lsn() AS before \\gset
DO \$\$
DECLARE
    m text;
BEGIN
    FOR i IN $first .. $first + $between - 1 LOOP
        m := $kind(i);
        $1;
        COMMIT;
    END LOOP;
END \$\$;
SELECT (pg_current_wal_insert_lsn() - :'before') / $between;
SQL
    done | sql >"$work/bytes"
    awk '{ sum += $1 } END { printf "%.0f", sum / NR }' "$work/bytes"
}

cat <<TEXT
## WAL and disk space

The plain table holds $rows records and the current generation half as many, which is its average.
A checkpoint comes every $between claims, or every five minutes of a 14-day retention. Figures are
bytes of WAL per message over $intervals checkpoints, including the commit but not expiry.

| Ids | \`wal_compression\` | idem_inbox | Plain table | Ratio |
|---|---|--:|--:|--:|
TEXT
for kind in ${KINDS:-uuid4 uuid7 offsets}; do
    empty_ring
    sql >/dev/null <<SQL
TRUNCATE plain_inbox;
INSERT INTO plain_inbox SELECT $kind(i), '$consumer', clock_timestamp() FROM generate_series(1, $rows) i;
SELECT count(idem_claim($kind(i), '$consumer')) FROM generate_series($rows / 2 + 1, $rows) i;
SQL
    sql -F ' | ' >>"$work/sizes" <<SQL
SELECT '| $kind', round(ours), round(plain), round(1.5 * ours / plain, 2), round(2 * ours / plain, 2) || ' |'
FROM (SELECT pg_total_relation_size('idem_generation_1') * 2.0 / $rows,
             pg_total_relation_size('plain_inbox') * 1.0 / $rows) s(ours, plain)
SQL
    used=$rows
    for method in $methods; do
        ours=$(wal_per_message "PERFORM idem_claim_strict(m, '$consumer')")
        theirs=$(wal_per_message "INSERT INTO plain_inbox VALUES (m, '$consumer') ON CONFLICT DO NOTHING; ASSERT FOUND")
        used=$((used + intervals * between))
        echo "| $kind | $method | $ours | $theirs | $(calc "$ours / $theirs" %.2f) |"
    done
done
cat <<TEXT

Disk space is measured in bytes per record, with indexes. The ratios are calculated: the ring holds
1.5 retention periods on average and two at its peak, against one for a plain table without bloat.

| Ids | idem_inbox | Plain table | Average ratio | Peak ratio |
|---|--:|--:|--:|--:|
$(cat "$work/sizes")

Command: \`make bench BENCH=wal\`.
TEXT
