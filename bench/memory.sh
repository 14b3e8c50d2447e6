#!/bin/bash
# Pages read and written, and durable throughput, when the inbox does not fit into memory.
# Direct I/O keeps the operating system's cache out, so a server has only its shared buffers.
# The extension and the tuned table have a server each, so that neither evicts the other's pages.
# KINDS chooses the ids, and BUFFERS the values of shared_buffers.
#
# Reads and writes are pages of tables and indexes, without the WAL.  They include a checkpoint and
# each side's maintenance.  The table's VACUUM is measured once, with a fifth of the records expired.
#
# Server: newest

# The pages of a warm-up would be counted, but not its messages.
WARM_UP=0
# shellcheck source=bench/rounds.sh
. "$(dirname "$0")/rounds.sh"

kinds=${KINDS:-uuid4 uuid7}
declare -A new_ids=([uuid4]=$new_id [uuid7]="uuidv7()")
declare -A default_buffers=([uuid4]="16MB 24MB 40MB 64MB" [uuid7]="16MB 64MB")
declare -A ports=([inbox]=5432 [tuned]=5433)
declare -A vacuum_seconds vacuum_reads vacuum_writes sizes

for kind in $kinds; do
    [ -n "${new_ids[$kind]:-}" ] || { echo "KINDS must be some of: ${!new_ids[*]}" >&2; exit 1; }
done
if [ "$(sql -c "SHOW server_version_num")" -lt 180000 ]; then
    echo "this benchmark needs PostgreSQL 18 or later; install micromamba, or set PG_CONFIG" >&2
    exit 1
fi

# on SIDE COMMAND...: runs the command on that side's server
on()
{
    PGPORT=${ports[$1]} "${@:2}"
}

# restart BUFFERS: both servers
restart()
{
    local side

    for side in inbox tuned; do
        pg_ctl -D "$work/$side" -l "$work/$side.log" -w -s -t 600 \
            -o "-p ${ports[$side]} -c shared_buffers=$1" restart 2>/dev/null >&2
    done
}

# pages: how many the server has read and written, once it has written all that are dirty
pages()
{
    sql -c CHECKPOINT
    sleep 1 # a process reports its statistics after it has answered
    sql -F ' ' -c "SELECT sum(read_bytes) / 8192, (sum(write_bytes) + sum(extend_bytes)) / 8192
                   FROM pg_stat_io WHERE object = 'relation'"
}

# per_message BEFORE AFTER MESSAGES: the pages read and written between two results of pages
per_message()
{
    echo "$1 $2" | awk -v messages="$3" '{ print ($3 - $1) / messages, ($4 - $2) / messages }'
}

round_on_own_server()
{
    on "$1" round "$@"
}

# measure DIRECTORY: saves each side's rounds there, and its pages per message
measure()
{
    local side
    local -A before

    for side in inbox tuned; do
        on "$side" round "$side" claim >/dev/null
        on "$side" round "$side" claim >/dev/null
        before[$side]=$(on "$side" pages)
    done
    run_rounds round_on_own_server inbox claim
    mkdir "$1"
    for side in inbox tuned; do
        per_message "${before[$side]}" "$(on "$side" pages)" \
            "$(awk '{ total += $1 } END { print total }' "$work/rounds.$side")" >"$1/pages.$side"
    done
    mv "$work"/rounds.* "$1"
}

# vacuum_costs: the tuned table's seconds, reads and writes per message, when a fifth has expired
vacuum_costs()
{
    local before seconds

    sql -c "DELETE FROM tuned_inbox WHERE received_at <= arrival($rows / 5)"
    before=$(pages)
    seconds=$(sql <<SQL
SELECT clock_timestamp() AS started \\gset
VACUUM (PARALLEL 0) tuned_inbox;
SELECT extract(epoch FROM clock_timestamp() - :'started') / ($rows / 5);
SQL
    )
    echo "$seconds $(per_message "$before" "$(pages)" $((rows / 5)))"
}

# row KIND BUFFERS
row()
{
    local saved=$work/$1-$2 reads writes tuned_reads tuned_writes

    cp "$saved"/rounds.* "$work"
    charged[tuned]=${vacuum_seconds[$1]}
    read -r reads writes <"$saved/pages.inbox"
    read -r tuned_reads tuned_writes <"$saved/pages.tuned"
    printf '| %s | %s | %.2f | %.2f | %.2f | %.2f | %s | %s |\n' "$1" "$2" "$reads" "$writes" \
        "$(calc "$tuned_reads + ${vacuum_reads[$1]}")" "$(calc "$tuned_writes + ${vacuum_writes[$1]}")" \
        "$(rates tuned | median)" "$(ratio_to_baseline inbox)"
}

own_server "shared_buffers = 2GB"
start_own
for kind in $kinds; do
    sql -d postgres -c "CREATE DATABASE $kind"
    export PGDATABASE=$kind
    fill "$rows" "$kind" inbox tuned
    create_work
    sql -c VACUUM
    # The filter of a segment in a group is read only if the group's filter admits the id.
    sizes[$kind]=$(sql -c "SELECT format('| $kind | %s | %s |', pg_size_pretty(sum(length(bits))),
                                         pg_size_pretty(pg_relation_size('tuned_inbox_pkey')))
                           FROM idem_history_filter JOIN idem_history_segment USING (segment_id)
                           WHERE parent_id IS NULL")
done
pg_ctl -D "$data" -s -t 600 stop

sed -i '/^\(fsync\|max_wal_size\|full_page_writes\) = /d' "$data/postgresql.conf"
echo "debug_io_direct = data" >>"$data/postgresql.conf"
mv "$data" "$work/inbox"
cp -a "$work/inbox" "$work/tuned"
trap 'for side in inbox tuned; do pg_ctl -D "$work/$side" -s -m immediate stop || true; done
      rm -rf "$work"' EXIT
sync
echo "memory: the inboxes are full after $SECONDS s" >&2

for kind in $kinds; do
    PGDATABASE=$kind new_id=${new_ids[$kind]}
    for buffers in ${BUFFERS:-${default_buffers[$kind]}}; do
        restart "$buffers"
        measure "$work/$kind-$buffers"
    done
    costs=$(on tuned vacuum_costs)
    read -r "vacuum_seconds[$kind]" "vacuum_reads[$kind]" "vacuum_writes[$kind]" <<<"$costs"
done

cat <<TEXT
## Beyond memory

This runs the same claims on PostgreSQL $(sql -c "SHOW server_version"), with $rows records, data checksums and direct I/O, so
a server can cache pages only in its shared buffers. Each new claim searches one of these:

| Ids | The extension's filters | The table's primary key |
|---|--:|--:|
$(for kind in $kinds; do echo "${sizes[$kind]}"; done)

The pages are counted per message. The ratios come from $(describe_rounds).

| Ids | \`shared_buffers\` | Extension, pages read | Extension, pages written | Table, pages read | Table, pages written | Table, messages per second | Extension's throughput, ratio |
|---|---|--:|--:|--:|--:|--:|---|
TEXT
for kind in $kinds; do
    for buffers in ${BUFFERS:-${default_buffers[$kind]}}; do
        row "$kind" "$buffers"
    done
done
cat <<TEXT

Command: \`make bench BENCH=memory\`.
TEXT
