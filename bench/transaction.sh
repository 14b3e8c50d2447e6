#!/bin/bash
# Durable throughput of both editions' full inboxes compared with the tuned table, with the
# calls that the manual prescribes.  Each side pays for expiring as many records as it receives.
# KINDS chooses the rows, and BUFFERS the values of shared_buffers.  The values after the first
# get only the first row.

# shellcheck source=bench/rounds.sh
. "$(dirname "$0")/rounds.sh"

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
create_work
sql <<SQL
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

# ratio SYSTEM KIND: to the tuned table.  No third side runs in between, because its WAL would
# bring the table's checkpoints closer together.
ratio()
{
    run_rounds round "$1" "$2"
    rates tuned >>"$work/baseline"
    ratio_to_tuned "$1"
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
table needs no completion, and so one round trip less. In the row with three round trips, both sides send BEGIN
with the claim, and [the completion with COMMIT](../sql/round-trips.md#completing-with-the-commit).
A delivery has a body of 200 bytes.

The last three columns are ratios to the tuned table. The column "Limit" is for a transaction with a trivial
SELECT in place of the claim. Each ratio comes from $rounds rounds of $SECONDS_EACH s that alternate with the table's, in new sessions.
The table shows the median of the rounds' ratios, with its 95% confidence interval.

Maintenance is timed separately, and counts as the work of one of the cores. After each round, the tuned
table deletes as many records as have arrived, and the extension runs the steps that are due. The remaining
maintenance is timed with a fifth of the records expired: $(calc "${charged[tuned]} * 1e6" %.1f) µs per message for the tuned table's VACUUM, and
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
