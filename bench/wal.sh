#!/bin/bash
# WAL per message and disk per record in a full inbox, with checkpoints as far apart as in production.
# ROWS messages arrive in one retention period, and each claim has a transaction of its own.  days.sh
# describes the run.  KINDS are the rows of the table, and SYSTEMS its columns.

# shellcheck source=bench/days.sh
. "$(dirname "$0")/days.sh"

usual_rate=$((${ROWS:-980000} / 14))
[ "$usual_rate" -ge 288 ] || { echo "ROWS must be at least 4032" >&2; exit 1; }
systems="inbox probed dated tuned plain portable"

# measure SYSTEM
measure()
{
    case $1 in
        inbox) measure_extension ;;
        # The partitions have no column for a fingerprint.
        probed | dated) [ "$fingerprint" = true ] || measure_partitions "$1" ;;
        *) measure_table "$1" ;;
    esac
}

cat <<TEXT
## WAL and disk space

Each inbox retains 14 days at $usual_rate messages a day, on a simulated clock. Unless a row says otherwise, there is a checkpoint
every five minutes, and there are no data checksums and no \`wal_compression\`. These are the bytes of WAL per message, including the commit and
all maintenance except freezing:

| Ids | Extension | Partitions, lock and probe | Partitions, day from the message | Tuned table | Plain table | Portable edition |
|---|--:|--:|--:|--:|--:|--:|
TEXT
# A run is IDS:COMPRESSION, and optionally :checksums, :rare, :fingerprint or :slow.
runs="uuid4:off uuid7:off uuid4:lz4 uuid4:off:checksums uuid4:off:rare uuid4:off:fingerprint uuid4:off:slow"
for run in ${KINDS:-$runs}; do
    IFS=: read -r kind compression variant <<<"$run"
    name=$kind checksums=off fingerprint=false intervals=5 rate=$usual_rate wal=() disk=()
    [ "$compression" = off ] || name+=", with $compression"
    case $variant in
        checksums) name+=", with data checksums" checksums=on ;;
        rare) name+=", a checkpoint every 30 minutes" intervals=30 ;;
        fingerprint) name+=", with a fingerprint" fingerprint=true ;;
        slow) name+=", two messages a minute" rate=$((2 * 24 * 60)) ;;
    esac
    set_checksums "$checksums"
    sql -c "ALTER DATABASE postgres SET wal_compression = $compression"
    start_over "$kind" "$rate"
    batch=1
    line="| $name |" sizes="| $name |"
    for system in $systems; do
        [[ " ${SYSTEMS:-$systems} " != *" $system "* ]] || measure "$system"
        line+=" ${wal[$system,$intervals]:-—} |"
        [ "$system" = probed ] || sizes+=" ${disk[$system]:-—} |"
    done
    echo "$line"
    # How the WAL is written does not change the tables.
    [[ $compression != off || $variant == checksums || $variant == rare ]] || echo "$sizes" >>"$work/sizes"
done
touch "$work/sizes"
cat <<TEXT

Afterwards, a retained record takes this many bytes on disk, including the indexes and the free space:

| Ids | Extension | Partitions | Tuned table | Plain table | Portable edition |
|---|--:|--:|--:|--:|--:|
$(cat "$work/sizes")

Command: \`make bench BENCH=wal\`.
TEXT
