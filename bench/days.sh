# shellcheck shell=bash disable=SC2034
# For the benchmarks of WAL.  ROWS is the most records that the extension retains.
#
# The run plays one simulated minute after another, with the true number of messages between two
# checkpoints.  The partitions of daily.sql play a whole day, because the day's index grows until
# midnight.  Only that day's partition is written, so the earlier ones stay empty, and their lock
# and probe are skipped, since they write no WAL.  The extension is full, and plays an eighth of its
# retention, or five hours if that is more.  A single table is full too, and plays a fifth of its
# retention, which is when autovacuum starts by default.  The text of partitions.sh lists the
# further shortcuts for a busy inbox.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

most_records=${ROWS:-1400000}
shortcuts_above=100000
shared_by=100
commit_bytes=40
intervals="5 30"

own_server "full_page_writes = on" "checkpoint_timeout = 1d" "shared_buffers = 256MB" "jit = off"
start_own

# claims SYSTEM: claims the messages from low to high, with a row for each one that is new
claims()
{
    local messages="FROM generate_series(low, high) i" digest=""
    local insert="INSERT INTO daily_inbox SELECT id(i), day_of(i), 1 $messages"

    [ "$fingerprint" = false ] || digest=", fingerprint_of(i)"
    case $1 in
        inbox) echo "PERFORM $messages WHERE idem_claim(id(i), '$consumer'$digest) = 'claimed'" ;;
        portable) echo "PERFORM $messages WHERE portable.idem_claim(id(i), '$consumer'$digest) = 'claimed'" ;;
        tuned) echo "INSERT INTO tuned_inbox SELECT id(i), arrival(i), 1$digest $messages ON CONFLICT DO NOTHING" ;;
        plain) echo "INSERT INTO plain_inbox SELECT id(i), '$consumer', arrival(i)$digest $messages ON CONFLICT DO NOTHING" ;;
        probed) echo "$insert" ;;
        dated) echo "$insert ON CONFLICT DO NOTHING" ;;
    esac
}

# completion SYSTEM: what ends its claims
completion()
{
    case $1 in
        inbox) echo "PERFORM idem_complete();" ;;
        portable) echo "PERFORM portable.idem_complete();" ;;
    esac
}

# upkeep SYSTEM MINUTES: what follows each minute's claims
upkeep()
{
    local expired_until="arrival(last - $rows)"

    case $1 in
        inbox) echo "CALL maintain();" ;;
        # A sweep starts ten times per retention period, which is twice per run.
        portable) echo "IF minute + 1 IN ($2 / 2, $2) THEN CALL sweep_portable($expired_until); END IF;" ;;
        tuned | plain) echo "IF minute % 60 = 59 OR minute + 1 = $2 THEN
                EXECUTE 'DELETE FROM $1_inbox WHERE received_at <= \$1' USING $expired_until; COMMIT;
            END IF;" ;;
    esac
}

# play SYSTEM EARLIER_MESSAGES MINUTES INTERVAL: the bytes of WAL, with a checkpoint in each interval
play()
{
    local earlier=$2 minutes=$3 interval=$4 tick="" offset=0

    if [ "$1" = inbox ]; then
        tick="CALL pass('1 min', marks => 30); COMMIT;"
        # The checkpoint moves through its interval, or it would keep step with the packing.
        offset="(minute / $interval * $interval + $interval / 2) * $interval / $minutes"
    fi
    sql <<SQL
DO \$\$
DECLARE
    total numeric := 0;
    before pg_lsn;
    high bigint := $earlier;
    last bigint;
    claimed int;
BEGIN
    FOR minute IN 0 .. $minutes - 1 LOOP
        $tick
        IF minute % $interval = $offset THEN
            CHECKPOINT;
        END IF;
        before := pg_current_wal_insert_lsn();
        last := $earlier + (minute + 1) * $rate::bigint / 1440;
        FOR low IN high + 1 .. last BY $batch LOOP
            high := least(last, low + $batch - 1);
            $(claims "$1");
            GET DIAGNOSTICS claimed = ROW_COUNT;
            ASSERT claimed = high - low + 1, 'a new message was taken for a duplicate';
            $(completion "$1")
            COMMIT;
            total := total + $commit_bytes * (claimed - 1);
        END LOOP;
        $(upkeep "$1" "$minutes")
        total := total + (pg_current_wal_insert_lsn() - before);
    END LOOP;
    PERFORM set_config('bench.total', total::text, false);
END \$\$;
SHOW bench.total;
SQL
}

# The bytes at the current rate: of WAL for each "SYSTEM,INTERVAL", and on disk for each system.
declare -A wal disk

measure_extension()
{
    local arrived=$((rows < most_records ? rows : most_records)) interval bytes
    local half_hours=$((arrived * 48 / rate / 8))
    local minutes=$((30 * (half_hours > 10 ? half_hours : 10)))
    local messages=$((minutes * rate / 1440))

    sql -c "SELECT idem_set_retention('$((arrived * 86400 / rate)) s')" >/dev/null
    sql -c "CALL fill_inbox($arrived, $rows)"
    # Filling leaves no unpacked records, so the first hour is not typical.
    play inbox "$arrived" 60 30 >/dev/null
    arrived=$((arrived + rate / 24))
    for interval in $intervals; do
        bytes=$(play inbox "$arrived" "$minutes" "$interval")
        wal[inbox,$interval]=$(calc "$bytes / $messages" %.0f)
        arrived=$((arrived + messages))
    done
    bytes=$(bytes_per_record inbox)
    disk[inbox]=$(calc "$bytes" %.0f)
}

# measure_partitions probed|dated
measure_partitions()
{
    local interval day midnight

    for interval in $intervals; do
        sql -v rows="$rows" -f "$here/daily.sql"
        day=$(play "$1" "$rows" 1440 "$interval")
        midnight=$(wal_of sql <<<"SELECT * FROM midnights($rows + $rate, $rows + $rate + 1) \\gexec")
        wal[$1,$interval]=$(calc "($day + $midnight) / $rate" %.0f)
    done
    disk[$1]=$(sql -c "SELECT round(pg_total_relation_size(partition_of(day_of($rows + 1))) / $rate.0)")
}

# measure_table tuned|plain|portable
measure_table()
{
    local minutes=$((14 * 1440 / 5)) interval bytes vacuum

    for interval in $intervals; do
        fill "$rows" "$ids" "$1"
        bytes=$(play "$1" "$rows" "$minutes" "$interval")
        vacuum=$(wal_of sql -c "VACUUM $(table_of "$1")")
        wal[$1,$interval]=$(calc "($bytes + $vacuum) / $((minutes * rate / 1440))" %.0f)
    done
    disk[$1]=$(bytes_per_record "$1")
}

# start_over KIND RATE: empty systems, for these ids and so many messages a day
start_over()
{
    ids=$1 rate=$2
    rows=$((14 * rate)) batch=$((rate > shortcuts_above ? shared_by : 1))
    fill "$rows" "$ids"
}
