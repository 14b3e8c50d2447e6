# shellcheck shell=bash
# For the benchmarks of throughput: rounds of pgbench that alternate between a system and a
# baseline, each followed by the maintenance that its messages make due.  The rounds are
# ROUNDS times SECONDS_EACH, with eight clients.  Each round has new sessions, whose early claims
# cost more, so it begins with WARM_UP seconds that are not counted.
#
# Maintenance is timed separately, and counts as the work of one of the cores.  After each round,
# the tuned table deletes as many records as have arrived, and the extension runs the steps that
# are due.  The intervals treat the rounds as independent, and leave out how maintenance varies.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-10000000}
rounds=${ROUNDS:-25}
export SECONDS_EACH=${SECONDS_EACH:-2}
warm_up=${WARM_UP:-1}
[ "$rounds" -ge 6 ] || echo "with fewer than 6 rounds, the intervals are only ranges" >&2

baseline=tuned

# A new message's id and time, in pgbench's script.
new_id="uuid4_of(:m)"
now="now()"

# For each system, the seconds per message of maintenance that is too rare to occur in the rounds.
declare -A charged

# create_work: the table that the messages update, and the count of the baseline's expired records
create_work()
{
    sql <<SQL
CREATE TABLE stock_item (id int PRIMARY KEY, reserved bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);
INSERT INTO stock_item SELECT generate_series(1, 10000);
CREATE TABLE progress AS SELECT 0::bigint AS expired;
SQL
}

# restart_with_stock_settings: undoes the settings that make filling quick
restart_with_stock_settings()
{
    sed -i '/^\(autovacuum\|fsync\|max_wal_size\|full_page_writes\|shared_buffers\) = /d' "$data/postgresql.conf"
    stop_own
    start_own
}

# cleanup_time PREPARATION STATEMENTS: their seconds per message, in a copy of the database.
# Autovacuum would start when a fifth is dead, and then run through the rounds of all sides.
cleanup_time()
{
    sql -d template1 -c "CREATE DATABASE copy TEMPLATE postgres STRATEGY file_copy"
    sql -d copy <<SQL
$1;
CHECKPOINT;
SELECT clock_timestamp() AS started \\gset
$2;
SELECT extract(epoch FROM clock_timestamp() - :'started') / ($rows / 5);
SQL
    sql -c "DROP DATABASE copy"
}

# tuned_vacuum_time: in seconds per message
tuned_vacuum_time()
{
    cleanup_time "DELETE FROM tuned_inbox WHERE received_at <= arrival($rows / 5)" \
        "VACUUM (PARALLEL 0) tuned_inbox"
}

# script SYSTEM KIND.  These kinds are a single claim:
#
#     claim        each statement in a round trip of its own
#     checked      the same, and dated gets a fifth statement, which notices a swallowed error
#     with_commit  idem_complete() shares the round trip of COMMIT
#     joined       the claim also shares that of BEGIN
#     piped        all in one round trip, where a duplicate must raise an error
script()
{
    local ids="ARRAY(SELECT uuid4_of(:m + i) FROM generate_series(1, 100::bigint) i)"
    local update="UPDATE stock_item SET reserved = reserved + 1 WHERE id = :item;"
    local schema=public first last

    [ "$1" != portable ] || schema=portable
    case $1,$2 in
        tuned,batch) first="INSERT INTO tuned_inbox SELECT unnest($ids), now(), 1 ON CONFLICT DO NOTHING;" ;;
        inbox,piped) first="SELECT idem_claim_strict($new_id, '$consumer');" ;;
        dated,piped) first="INSERT INTO daily_inbox VALUES ($new_id, $now, 1);" ;;
        tuned,* | *,claim | *,checked | *,with_commit | *,joined) first="$(claim_in "$1" "$new_id" "$now");" ;;
        *,deliver) first="SELECT $schema.idem_deliver($new_id, '$consumer', '$(printf %0200d 0)', '{}');" ;;
        *,batch) first="SELECT count(*) FROM $schema.idem_claim_many($ids, '$consumer');" ;;
    esac
    case $1,$2 in
        dated,checked) last="SELECT true;" ;;
        tuned,* | probed,* | dated,*) last="" ;;
        *,deliver) last="SELECT $schema.idem_done();" ;;
        *) last="SELECT $schema.idem_complete();" ;;
    esac

    printf '%s\n' '\set m random(1000000000, 1000000000000000)' '\set item random(1, 10000)'
    case $1,$2 in
        *,piped) printf '%s\n' '\startpipeline' "$first" "$update" "$last" '\endpipeline' ;;
        *,joined) printf '%s\n' '\startpipeline' 'BEGIN;' "$first" '\endpipeline' "$update" \
            '\startpipeline' "$last" 'COMMIT;' '\endpipeline' ;;
        inbox,with_commit) printf '%s\n' 'BEGIN;' "$first" "$update" \
            '\startpipeline' "$last" 'COMMIT;' '\endpipeline' ;;
        *) printf '%s\n' 'BEGIN;' "$first" "$update" "$last" 'COMMIT;' ;;
    esac
}

# upkeep SYSTEM MESSAGES: the seconds of the maintenance that so many messages make due
upkeep()
{
    local step

    case $1 in
        inbox) step="CALL pass(duration($2)); CALL maintain();" ;;
        tuned) step="DELETE FROM tuned_inbox
                     WHERE received_at > arrival(:expired) AND received_at <= arrival(:expired + $2);
                     UPDATE progress SET expired = expired + $2;
                     SELECT brin_summarize_new_values('tuned_inbox_received_at_idx') \\g /dev/null" ;;
        probed | dated) step="SELECT * FROM midnights($rows + :expired + 1, $rows + :expired + $2 + 1) \\gexec
                              UPDATE progress SET expired = expired + $2;" ;;
        *) echo 0; return ;;
    esac
    sql <<SQL
SELECT expired, clock_timestamp() AS started FROM progress \\gset
$step
SELECT extract(epoch FROM clock_timestamp() - :'started');
SQL
}

# warm_tps SCRIPT: transactions per second after the warm-up, by the times in pgbench's log
warm_tps()
{
    rm -f "$work"/transactions.*
    SECONDS_EACH=$((warm_up + SECONDS_EACH)) tps "$1" 8 --log --log-prefix="$work/transactions" >/dev/null
    awk '{ printf "%d.%06d\n", $5, $6 }' "$work"/transactions.* | sort -n | awk -v warm_up="$warm_up" '
        NR == 1 { start = $1 + warm_up }
        $1 > start { count++; end = $1 }
        END { print count / (end - start) }'
}

# round SYSTEM KIND: its counted messages, and the seconds of their upkeep
round()
{
    local batch=1 transactions messages share seconds

    [ "$2" != batch ] || batch=100
    script "$1" "$2" >"$work/script.sql"
    transactions=$(warm_tps "$work/script.sql")
    messages=$(calc "$transactions * $batch * $SECONDS_EACH" %.0f)
    # The warm-up's messages need their upkeep too, but the round does not pay for it.
    share=$(calc "$SECONDS_EACH / ($warm_up + $SECONDS_EACH)" %f)
    seconds=$(upkeep "$1" "$(calc "$messages / $share" %.0f)")
    echo "$messages $(calc "$seconds * $share" %f)"
}

# rates SYSTEM: messages per second in each of its rounds.  Each pays for the average upkeep,
# because a median would leave out the few rounds that have a large merge.
rates()
{
    awk -v seconds="$SECONDS_EACH" -v charged="${charged[$1]:-0}" -v cores="$(nproc)" '
        { messages[NR] = $1; total += $1; upkeep += $2 }
        END {
            for (i = 1; i <= NR; i++)
                printf "%.0f\n", 1 / (seconds / messages[i] + (charged + upkeep / total) / cores)
        }' "$work/rounds.$1"
}

# run_rounds COMMAND SYSTEM KIND: the command is round, or takes the same arguments.  The two
# sides take turns at going first.
run_rounds()
{
    local sides=("$baseline" "$2") side

    rm -f "$work"/rounds.*
    for _ in $(seq "$rounds"); do
        for side in "${sides[@]}"; do
            "$1" "$side" "$3" >>"$work/rounds.$side"
        done
        sides=("${sides[1]}" "${sides[0]}")
    done
}

# ratio_to_baseline SYSTEM: the median of the rounds' ratios, with its confidence interval
ratio_to_baseline()
{
    paste <(rates "$1") <(rates "$baseline") | awk '{ print $1 / $2 }' | confidence %.2f
}

# describe_rounds: for the text above a table
describe_rounds()
{
    local sessions=warm

    [ "$warm_up" -gt 0 ] || sessions=new
    echo "$rounds rounds of $SECONDS_EACH s in $sessions sessions"
}
