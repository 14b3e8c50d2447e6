#!/bin/bash
# Durable throughput of both editions' full inboxes compared with the tuned table, with the
# calls that the manual prescribes.  Each side pays for expiring as many records as it receives.
# KINDS chooses the rows, and BUFFERS the values of shared_buffers.  The values after the first
# get only the first row.  rounds.sh describes the rounds.
#
# The server has stock settings.  In the row with three round trips, both sides
# send BEGIN with the claim, and the completion with COMMIT.  The tuned table's VACUUM, and the
# portable edition's expiry and VACUUM, are timed once, with a fifth of the records expired.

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

own_server "checkpoint_timeout = 5min" "shared_buffers = 4GB"
start_own
fill "$rows" uuid4 inbox portable tuned
create_work
sql <<SQL
ALTER TABLE tuned_inbox SET (autovacuum_enabled = off);
ALTER TABLE portable.idem_record SET (autovacuum_enabled = off);
SQL

# ratio SYSTEM KIND: to the tuned table.  No third side runs in between, because its WAL would
# bring the table's checkpoints closer together.
ratio()
{
    run_rounds round "$1" "$2"
    ratio_to_baseline "$1"
}

# row KIND
row()
{
    local extension portable

    extension=$(ratio inbox "$1")
    portable=$(ratio portable "$1")
    echo "| $buffers | ${titles[$1]} | $extension | $portable |"
}

restart_with_stock_settings
charged[tuned]=$(tuned_vacuum_time)
# The portable edition sweeps its table ten times per retention period.
charged[portable]=$(cleanup_time "" "CALL sweep_portable(arrival($rows / 10));
    CALL sweep_portable(arrival($rows / 5)); VACUUM (PARALLEL 0) portable.idem_record")

cat <<TEXT
## Throughput

Eight pgbench clients send BEGIN, a claim of a random UUID, one UPDATE, \`idem_complete()\` and a
durable COMMIT, to an inbox with $rows records. A delivery has a body of 200 bytes. The last two
columns are ratios to the tuned table, from $(describe_rounds). They include all maintenance,
of which the table's VACUUM takes $(calc "${charged[tuned]} * 1e6" %.1f) µs per message, and the portable edition's cleanup $(calc "${charged[portable]} * 1e6" %.1f) µs.

| \`shared_buffers\` | Transaction | Extension, ratio | Portable edition, ratio |
|---|---|---|---|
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
