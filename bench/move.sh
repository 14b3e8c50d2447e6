#!/bin/bash
# What a move to the portable edition takes per million records, with the library and without it.
# SIZES is the number of records, and KINDS chooses among "uuid result".  It needs Linux's /proc.
#
# The commands are the manual's.  Disk space and memory are the peaks of five samples a second.  Disk
# space is what the move adds, including temporary files.  Memory is the backend's own, and is not scaled.

set -eu -o pipefail
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

declare -A labels=([uuid]="UUIDs" [result]="Text ids, fingerprints and results")
declare -A deliveries=(
    [uuid]="idem_claim(md5(i::text)::uuid, 'billing'), idem_complete()"
    [result]="idem_claim('order-' || i, 'billing', sha256(int8send(i))), idem_complete('order-' || i, 'billing',
              jsonb_build_object('status', 'paid', 'amount', i % 9999, 'currency', 'EUR', 'charge', md5(i::text)))"
)
declare -A commands=(
    [with]=$("$here/../test/support/example" docs/operations/moving.md to-portable)
    [without]=$("$here/../test/support/example" docs/operations/exit.md without-library)
)

# fill KIND SIZE: the database "filled", in which all records are packed.
fill()
{
    local first

    sql -c "CREATE DATABASE filled"
    {
        echo "SET client_min_messages = error; CREATE SCHEMA inbox; CREATE EXTENSION idem_inbox;"
        for first in $(seq 1 100000 "$2"); do
            echo "SELECT ${deliveries[$1]} FROM generate_series($first, least($first + 99999, $2)) i;"
            echo "SELECT idem_pack();"
        done
        echo "VACUUM FULL idem_record;"
    } | sql -d filled >/dev/null
}

kilobytes_on_disk()
{
    { du -sk "$data/base" 2>/dev/null || true; } | cut -f 1
}

# move WAY: moves the database "moved", and samples it meanwhile.
move()
{
    local backend='' mover

    : >"$work/disk"; : >"$work/memory"
    (cd "$here/../portable" && PGDATABASE=moved eval "${commands[$1]} -qAt -c \"SELECT pg_read_file('/proc/self/stat')\"") >"$work/stat" &
    mover=$!
    while [ -n "$(jobs -r)" ]; do
        [ -n "$backend" ] || backend=$(sql -c "SELECT pid FROM pg_stat_activity WHERE datname = 'moved' AND backend_type = 'client backend'")
        kilobytes_on_disk >>"$work/disk"
        awk '/^RssAnon/ { print $2 }' "/proc/$backend/status" >>"$work/memory" 2>/dev/null || true
        sleep 0.2
    done
    wait "$mover"
}

# row KIND SIZE WAY
row()
{
    local scale="1000000 / $2" before began wal seconds ticks

    sql -c "CREATE DATABASE moved TEMPLATE filled" -c "CHECKPOINT"
    before=$(kilobytes_on_disk)
    began=$(date +%s%3N)
    wal=$(wal_of move "$3")
    seconds="($(date +%s%3N) - $began) / 1000"
    ticks=$(awk '/postgres/ { print $14 + $15 }' "$work/stat")
    [ "$(sql -d moved -c "SELECT count(*) FROM idem_record")" = "$2" ]
    echo "| ${labels[$1]} | $2 | $3 | $(calc "$seconds * $scale" %.0f) | $(calc "$ticks / $(getconf CLK_TCK) * $scale" %.0f) |" \
        "$(calc "($(sort -n "$work/disk" | tail -n 1) - $before) / 1024 * $scale" %.0f) |" \
        "$(calc "$wal / 1048576 * $scale" %.0f) | $(calc "$(sort -n "$work/memory" | tail -n 1) / 1024" %.0f) |"
    sql -c "DROP DATABASE moved"
}

own_server "shared_preload_libraries = ''" "search_path = inbox" "fsync = on" "full_page_writes = on"
start_own
cat <<'TEXT'
| Records | Count | Library | Downtime per million (s) | CPU per million (s) | Disk per million (MB) | WAL per million (MB) | Memory (MB) |
|---|--:|---|--:|--:|--:|--:|--:|
TEXT
for kind in ${KINDS:-uuid result}; do
    for size in ${SIZES:-1000000}; do
        fill "$kind" "$size"
        row "$kind" "$size" with
        row "$kind" "$size" without
        sql -c "DROP DATABASE filled"
    done
done
echo
echo "Command: \`make bench BENCH=move\`."
