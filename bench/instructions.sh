#!/bin/bash
# The instructions that a claim adds to its transaction in a full inbox, from a session's first
# to its steady state.  They are counted by callgrind on a single-user server, and do not
# depend on the machine's load.  KINDS=uuid7 uses time-ordered ids.
#
# A session's first statement is not prepared, and reads its pages from the operating system.
# The later statements are prepared, and find their pages in shared buffers.
#
# COPT=-DIDEM_DESCENT_TESTED=0 shows what src/core/table/descent.c saves.  With ROWS=100000, that is
# 7 thousand instructions for a new message or a recent duplicate, and 16 for a packed one.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-1000000}
# The server settles on a statement's plan in its first runs, which are not counted.
measured=1000 early=100 planning=10
count=$((measured + planning))
lookups=$((rows / 100))
own_server "shared_buffers = $((256 + rows / 4000))MB"

# ids FILE FIRST STEP [COUNT]
ids()
{
    sql -c "SELECT id($2 + i * $3) FROM generate_series(0, ${4:-$count} - 1) i" >"$work/$1"
}

prepare()
{
    local system

    start_own
    sql -c "SET client_min_messages = warning" -c "CREATE EXTENSION IF NOT EXISTS pg_prewarm"
    fill "$rows" "$1" inbox tuned plain
    for system in inbox tuned plain; do
        message_in "$system" "id(:i)" "now()" >"$work/claim"
        for ((i = rows + 1; i <= rows + count; i++)); do
            printf '\\set i %d\n%s;\n' "$i" "$(<"$work/claim")"
        done | sql >/dev/null
    done
    ids recent $((rows + 1)) 1
    ids first $((rows + count + 1)) 1
    ids early $((rows + 2 * count + 1)) 1 $((early + planning))
    ids new $((rows + 3 * count + 1)) 1
    ids packed 1 $((rows / count))
    stop_own
}

# profile NAME: runs the statements on standard input.  pg_backend_pid() ends a part of the profile.
profile()
{
    valgrind --tool=callgrind --callgrind-out-file="$work/$1" --dump-before=pg_backend_pid \
        postgres --single -D "$data" postgres >/dev/null 2>"$work/errors"
    ! grep -E 'ERROR|FATAL|WARNING:  ' "$work/errors" >&2
}

# part NAME N: the instructions of the Nth measured part of that profile
part()
{
    sed -n 's/^summary: //p' "$work/$1.$((2 * $2))"
}

# first_claim SYSTEM: in a session of its own, whose catalog caches are still empty
first_claim()
{
    printf '%s\n' "select 1" "select pg_backend_pid()" \
        "$(message_in "$1" "'$(head -n 1 "$work/first")'" "now()")" "select pg_backend_pid()" | profile "$1"
}

# transactions STATEMENT IDS
transactions()
{
    echo "prepare c(text) as $1"
    sed -e "s/.*/execute c('&')/" -e "${planning}a select pg_backend_pid()" "$work/$2"
    echo "select pg_backend_pid()"
    echo "deallocate c"
}

claims()
{
    transactions "$(message_in inbox "\$1" "")" "$1"
    transactions "$(message_in tuned "\$1::uuid" "now()")" "$1"
    transactions "$(message_in plain "\$1" "now()")" "$1"
}

# A session remembers where each page of a filter is once it has read it.  The lookups
# stand for the claims that lead to the steady state, and are of other ids than those measured.
session()
{
    echo "select count(pg_prewarm(oid)) from pg_class" \
        "where relkind in ('r', 'i') and relname ~ '^(idem_|tuned_inbox|plain_inbox)'"
    transactions "select \$1" new
    transactions "select \$1 where \$1 is null" new
    claims early
    echo "select count(idem_seen(id($rows + 4 * $count + i), '$consumer'))," \
        "count(idem_seen(id(i * 100 - 50), '$consumer')) from generate_series(1, $lookups) i"
    claims new
    claims recent
    claims packed
}

# added N BASELINE COUNT: thousands of instructions per transaction of the session's Nth statement
added()
{
    calc "($(part session "$1") / $3 - $(part session "$2") / $measured) / 1000"
}

# row NAME OURS TUNED PLAIN
row()
{
    printf '| %s | %s | %.1f | %.1f | %.1f |\n' "$1" "$kind" "$2" "$3" "$4"
}

cat <<TEXT
## Instructions per claim

These are the thousands of instructions that one claim with its completion, or one INSERT, adds to its transaction, with $rows records.

| Message | Ids | Extension | Tuned table | Plain table |
|---|---|--:|--:|--:|
TEXT
for kind in ${KINDS:-uuid4}; do
    prepare "$kind"
    first=()
    for system in inbox tuned plain; do
        first_claim "$system"
        first+=("$(calc "$(part "$system" 1) / 1000")")
    done
    row "a session's first" "${first[@]}"
    session | profile session
    n=3 claims=$early
    for name in "its 11th to 110th" "new, steady state" "duplicate, recent" "duplicate, packed"; do
        row "$name" "$(added $n 1 "$claims")" "$(added $((n + 1)) 2 "$claims")" "$(added $((n + 2)) 2 "$claims")"
        n=$((n + 3)) claims=$measured
    done
done
cat <<TEXT

Command: \`make bench BENCH=instructions\`.
TEXT
