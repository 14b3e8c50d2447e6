#!/bin/bash
# Durable throughput of both editions' full inboxes compared with the tuned table, with the
# calls that the manual prescribes.  Each side pays for expiring as many records as it receives.
# KINDS chooses the rows, and BUFFERS the values of shared_buffers.  The values after the first
# get only the first row.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-10000000}
rounds=${ROUNDS:-25}
export SECONDS_EACH=${SECONDS_EACH:-2}
[ "$rounds" -ge 6 ] || echo "with fewer than 6 rounds, the intervals are only ranges" >&2

kinds=${KINDS:-claim joined deliver batch}
declare -A titles=(
    [claim]="claim and complete"
    [joined]="the same, in three round trips"
    [deliver]="deliver and done"
    [batch]="a batch of 100")
for kind in $kinds; do
    [ -n "${titles[$kind]:-}" ] || { echo "KINDS must be some of: ${!titles[*]}" >&2; exit 1; }
done

own_server "checkpoint_timeout = 5min" "shared_buffers = 4GB" "idem_inbox.require_finish = on"
start_own
fill "$rows" uuid4 inbox portable tuned
sql <<SQL
CREATE TABLE stock_item (id int PRIMARY KEY, reserved bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);
INSERT INTO stock_item SELECT generate_series(1, 10000);
CREATE TABLE progress AS SELECT 0::bigint AS expired;
ALTER TABLE tuned_inbox SET (autovacuum_enabled = off);
ALTER TABLE portable.idem_record SET (autovacuum_enabled = off);
UPDATE portable.idem_setting SET require_finish = true;
SQL
sed -i '/^\(autovacuum\|fsync\|max_wal_size\|full_page_writes\|shared_buffers\) = /d' "$data/postgresql.conf"

# cleanup_time PREPARATION STATEMENTS: their seconds per message, in the database "copy".
# Autovacuum would start when a fifth is dead, and then run through the rounds of all sides.
cleanup_time()
{
    sql -d copy <<SQL
$1;
CHECKPOINT;
SELECT clock_timestamp() AS started \\gset
$2;
SELECT extract(epoch FROM clock_timestamp() - :'started') / ($rows / 5);
SQL
}

# script SYSTEM KIND
script()
{
    local ids="ARRAY(SELECT uuid4_of(:m + i) FROM generate_series(1, 100::bigint) i)"
    local update="UPDATE stock_item SET reserved = reserved + 1 WHERE id = :item;"
    local schema=public first last

    [ "$1" != portable ] || schema=portable
    case $1,$2 in
        none,*) first="SELECT uuid4_of(:m);" ;;
        tuned,batch) first="INSERT INTO tuned_inbox SELECT unnest($ids), now(), 1 ON CONFLICT DO NOTHING;" ;;
        tuned,* | *,claim | *,joined) first="$(claim_in "$1" "uuid4_of(:m)" "now()");" ;;
        *,deliver) first="SELECT $schema.idem_deliver(uuid4_of(:m), '$consumer', '$(printf %0200d 0)', '{}');" ;;
        *,batch) first="SELECT count(*) FROM $schema.idem_claim_many($ids, '$consumer');" ;;
    esac
    case $1,$2 in
        none,* | tuned,*) last="" ;;
        *,deliver) last="SELECT $schema.idem_done();" ;;
        *) last="SELECT $schema.idem_complete();" ;;
    esac

    printf '%s\n' '\set m random(1000000000, 1000000000000000)' '\set item random(1, 10000)'
    if [ "$2" = joined ]; then
        printf '%s\n' '\startpipeline' 'BEGIN;' "$first" '\endpipeline' "$update" \
            '\startpipeline' "$last" 'COMMIT;' '\endpipeline'
    else
        printf '%s\n' 'BEGIN;' "$first" "$update" "$last" 'COMMIT;'
    fi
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
        *) echo 0; return ;;
    esac
    sql <<SQL
SELECT expired, clock_timestamp() AS started FROM progress \\gset
$step
SELECT extract(epoch FROM clock_timestamp() - :'started');
SQL
}

# round SYSTEM KIND: its messages, and the seconds of their upkeep
round()
{
    local batch=1 transactions messages seconds

    [ "$2" != batch ] || batch=100
    script "$1" "$2" >"$work/script.sql"
    transactions=$(tps "$work/script.sql" 8)
    messages=$(calc "$transactions * $batch * $SECONDS_EACH" %.0f)
    seconds=$(upkeep "$1" "$messages")
    echo "$messages $seconds"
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

# ratio SYSTEM KIND: to the tuned table.  No third side runs in between, because its WAL would
# bring the table's checkpoints closer together.
ratio()
{
    local sides=(tuned "$1") side

    rm -f "$work"/rounds.*
    for _ in $(seq "$rounds"); do
        for side in "${sides[@]}"; do
            round "$side" "$2" >>"$work/rounds.$side"
        done
        sides=("${sides[1]}" "${sides[0]}")
    done
    rates tuned >>"$work/baseline"
    paste <(rates "$1") <(rates tuned) | awk '{ print $1 / $2 }' | confidence %.2f
}

# row KIND
row()
{
    local extension portable limit=

    rm -f "$work/baseline"
    extension=$(ratio inbox "$1")
    portable=$(ratio portable "$1")
    [ "$1" != claim ] || limit=$(ratio none "$1")
    echo "| $buffers | ${titles[$1]} | $(median <"$work/baseline") | $extension | $portable | $limit |"
}

stop_own
start_own
declare -A charged
sql -d template1 -c "CREATE DATABASE copy TEMPLATE postgres STRATEGY file_copy"
charged[tuned]=$(cleanup_time "DELETE FROM tuned_inbox WHERE received_at <= arrival($rows / 5)" \
    "VACUUM (PARALLEL 0) tuned_inbox")
# The portable edition sweeps its table ten times per retention period.
charged[portable]=$(cleanup_time "" "CALL sweep_portable(arrival($rows / 10));
    CALL sweep_portable(arrival($rows / 5)); VACUUM (PARALLEL 0) portable.idem_record")
sql -c "DROP DATABASE copy"

cat <<TEXT
## Throughput

Eight pgbench clients send BEGIN, a claim of random UUIDs, one UPDATE, \`idem_complete()\` and a
durable COMMIT, to a server with stock settings, \`require_finish\` on and $rows records. The tuned
table needs no completion, and so one round trip less. In three round trips, both sides send BEGIN
with the claim, and [the completion with COMMIT](../sql/round-trips.md#completing-with-the-commit).
A delivery has a body of 200 bytes.

The last three columns are ratios to the tuned table, and the limit has a trivial SELECT in place of
the claim. Each comes from $rounds rounds of $SECONDS_EACH s that alternate with the table's, in new sessions.
It is the median of the rounds' ratios, with its 95% confidence interval.

Maintenance is timed apart, and counts as the work of one of the cores. After each round, the tuned
table deletes as many records as have arrived, and the extension runs the steps that are due. The rest
is timed with a fifth of the records expired: $(calc "${charged[tuned]} * 1e6" %.1f) µs per message for the tuned table's VACUUM, and
$(calc "${charged[portable]} * 1e6" %.1f) µs for the portable edition's expiry and VACUUM.

| \`shared_buffers\` | Transaction | Tuned table, messages per second | Extension | Portable edition | Limit |
|---|---|--:|---|---|---|
TEXT
for buffers in ${BUFFERS:-128MB 4GB}; do
    echo "shared_buffers = $buffers" >>"$data/postgresql.conf"
    stop_own
    start_own
    [ "$buffers" = 128MB ] || sql >/dev/null <<SQL
CREATE EXTENSION IF NOT EXISTS pg_prewarm;
SELECT pg_prewarm(oid) FROM pg_class
WHERE relname ~ '^(tuned_inbox_pkey|idem_record_pkey|idem_history)' AND relkind IN ('r', 'i');
SQL
    for kind in $kinds; do
        row "$kind"
    done
    kinds=${kinds%% *}
done
cat <<TEXT

Command: \`make bench BENCH=transaction\`.
TEXT
