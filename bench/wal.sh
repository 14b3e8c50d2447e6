#!/bin/bash
# WAL per message and disk per record in a full inbox, with checkpoints as far
# apart as in production.  ROWS messages arrive in one retention period.
# Each claim has a transaction of its own.  The baselines get an hourly DELETE, and
# every table gets one VACUUM, as it would with autovacuum's defaults.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

# set_rate ROWS
set_rate()
{
    rows=$1
    between=$((rows * 5 / (14 * 24 * 60)))
    [ "$between" -gt 0 ] || { echo "ROWS must be at least 4032" >&2; exit 1; }
    # By default, autovacuum starts when a fifth of a table is dead.
    intervals=$((rows / 5 / between))
}
set_rate "${ROWS:-1000000}"

own_server "full_page_writes = on" "checkpoint_timeout = 1d" "shared_buffers = 1GB" "jit = off"
start_own

# wal_per_message SYSTEM COMPRESSION
wal_per_message()
{
    local claim digest="" tick="" upkeep vacuum=""

    [ "$fingerprint" = false ] || digest="fingerprint_of(i)"
    claim=$(claim_in "$1" "id(i)" "arrival(i)" "$digest")
    if [ "$1" = inbox ]; then
        tick="CALL pass(duration($between)); COMMIT;"
        upkeep="FOR minute IN 1 .. 5 LOOP CALL maintain(); END LOOP;"
    elif [ "$1" = portable ]; then
        # A sweep starts ten times per retention period, which is twice per run.
        upkeep="IF n IN ($intervals / 2, $intervals) THEN
                    CALL sweep_portable(arrival(n * $between));
                END IF;"
        vacuum="VACUUM $(table_of "$1");"
    else
        upkeep="IF n % 12 = 0 OR n = $intervals THEN
                    DELETE FROM $1_inbox WHERE received_at <= arrival(n * $between); COMMIT;
                END IF;"
        vacuum="VACUUM $(table_of "$1");"
    fi
    sql <<SQL
SET wal_compression = $2;
DO \$\$
DECLARE
    total numeric := 0;
    before pg_lsn;
BEGIN
    FOR n IN 1 .. $intervals LOOP
        $tick
        CHECKPOINT;
        before := pg_current_wal_insert_lsn();
        FOR i IN $rows + (n - 1) * $between + 1 .. $rows + n * $between LOOP
            ${claim/#SELECT/PERFORM};
            COMMIT;
        END LOOP;
        $upkeep
        total := total + (pg_current_wal_insert_lsn() - before);
    END LOOP;
    PERFORM set_config('bench.total', total::text, false);
END \$\$;
SELECT pg_current_wal_insert_lsn() AS before \\gset
$vacuum
SELECT round((current_setting('bench.total')::numeric + (pg_current_wal_insert_lsn() - :'before')) / ($intervals * $between));
SQL
}

cat <<TEXT
## WAL and disk space

Each system holds $rows records, 14 days' worth, and has a checkpoint every $between claims (five minutes).
The table shows the bytes of WAL per message over $intervals checkpoints, including the commit and all maintenance.

| Ids | \`wal_compression\` | Extension, WAL bytes | Tuned table, WAL bytes | Plain table, WAL bytes | Portable edition, WAL bytes |
|---|---|--:|--:|--:|--:|
TEXT
# A run is IDS:COMPRESSION, and optionally :checksums, :fingerprint or :slow.
runs="uuid4:off uuid4:lz4 uuid7:off uuid4:off:checksums uuid4:off:fingerprint uuid4:off:slow"
for run in ${KINDS:-$runs}; do
    IFS=: read -r kind compression variant <<<"$run"
    name=$kind checksums=off fingerprint=false
    set_rate "${ROWS:-1000000}"
    case $variant in
        checksums) name+=", with data checksums" checksums=on ;;
        fingerprint) name+=", with a fingerprint" fingerprint=true ;;
        slow) name+=", two messages a minute" && set_rate $((2 * 14 * 24 * 60)) ;;
    esac
    set_checksums "$checksums"
    line="| $name | $compression |" sizes="| $name |"
    for system in inbox tuned plain portable; do
        if [[ " ${SYSTEMS:-$system} " == *" $system "* ]]; then
            fill "$rows" "$kind" "$system"
            line+=" $(wal_per_message "$system" "$compression") |"
            sizes+=" $(bytes_per_record "$system") |"
        fi
    done
    echo "$line"
    [ "$compression" != off ] || echo "$sizes" >>"$work/sizes"
done
cat <<TEXT

Afterwards, a retained record takes this many bytes on disk, including the indexes and the free space:

| Ids | Extension, disk bytes | Tuned table, disk bytes | Plain table, disk bytes | Portable edition, disk bytes |
|---|--:|--:|--:|--:|
$(cat "$work/sizes")

Command: \`make bench BENCH=wal\`.
TEXT
