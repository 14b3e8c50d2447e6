#!/bin/bash
# The instructions that a claim adds to its transaction in a full inbox, counted
# by callgrind on a single-user server.  They do not depend on the machine's load.

# shellcheck source=bench/inbox.sh
. "$(dirname "$0")/inbox.sh"

rows=${ROWS:-1000000}
recent=1200 warm_up=200
own_server "shared_buffers = 512MB"

# ids FILE FIRST STEP
ids()
{
    sql -c "SELECT id($2 + i * $3) FROM generate_series(0, $recent - 1) i" >"$work/$1"
}

prepare()
{
    local system

    start_own
    fill "$rows" "$1" inbox tuned plain
    for system in inbox tuned plain; do
        claim_in "$system" "id(:i)" "now()" >"$work/claim"
        for ((i = rows + 1; i <= rows + recent; i++)); do
            printf '\\set i %d\n%s;\n' "$i" "$(<"$work/claim")"
        done | sql >/dev/null
    done
    ids new $((rows + recent + 1)) 1
    ids recent $((rows + 1)) 1
    ids packed 1 $((rows / recent))
    stop_own
}

# transactions STATEMENT IDS.  pg_backend_pid() ends a part of the profile.
transactions()
{
    echo "prepare c(text) as $1"
    sed -e "s/.*/execute c('&')/" -e "${warm_up}a select pg_backend_pid()" "$work/$2"
    echo "select pg_backend_pid()"
    echo "deallocate c"
}

# The lookups at the start load the pages, as a session in use would have.
profile()
{
    local outcome

    {
        echo "prepare l(text) as select idem_seen(\$1, '$consumer')," \
            "exists (select from tuned_inbox where id = \$1::uuid and consumer = 1)," \
            "exists (select from plain_inbox where message_id = \$1 and consumer = '$consumer')"
        sed "s/.*/execute l('&')/" "$work"/{new,recent,packed}
        transactions "select \$1" new
        transactions "select \$1 where \$1 is null" new
        for outcome in new recent packed; do
            transactions "$(claim_in inbox "\$1" "")" $outcome
            transactions "$(claim_in tuned "\$1::uuid" "now()")" $outcome
            transactions "$(claim_in plain "\$1" "now()")" $outcome
        done
    } | valgrind --tool=callgrind --callgrind-out-file="$work/callgrind" --dump-before=pg_backend_pid \
        postgres --single -D "$data" postgres >/dev/null 2>"$work/errors"
    ! grep -E 'ERROR|FATAL|WARNING:  ' "$work/errors" >&2
}

# each N: thousands of instructions per transaction of the profile's Nth statement
each()
{
    calc "$(sed -n 's/^summary: //p' "$work/callgrind.$((2 * $1))") / ($recent - $warm_up) / 1000"
}

cat <<TEXT
## Instructions per claim

Thousands of instructions that one prepared claim or INSERT adds to an otherwise empty transaction,
with $rows records in shared buffers.

| Message | Ids | idem_inbox | Tuned table | Plain table | To tuned | To plain |
|---|---|--:|--:|--:|--:|--:|
TEXT
for kind in ${KINDS:-uuid4 uuid7}; do
    prepare "$kind"
    profile
    n=3
    for name in "new" "duplicate, recent" "duplicate, packed"; do
        ours=$(calc "$(each $n) - $(each 1)")
        tuned=$(calc "$(each $((n + 1))) - $(each 2)")
        plain=$(calc "$(each $((n + 2))) - $(each 2)")
        n=$((n + 3))
        printf '| %s | %s | %.1f | %.1f | %.1f | %.2f | %.2f |\n' "$name" "$kind" \
            "$ours" "$tuned" "$plain" "$(calc "$ours / $tuned")" "$(calc "$ours / $plain")"
    done
done
cat <<TEXT

Command: \`make bench BENCH=instructions\`. Counted by callgrind, without full-page images.
TEXT
