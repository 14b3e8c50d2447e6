#!/bin/bash
# What a claim adds to its transaction where it is really used: one claim a
# transaction, with a sealed generation behind the current one.  Instructions of
# the processor, counted by callgrind on a single-user server: the same from run
# to run, whoever else uses the machine.

set -eu
. "$(dirname "$0")/lib.sh"

sealed=${SEALED:-100000}
current=${CURRENT:-50000}
kinds=${KINDS:-uuid4 uuid7}
few=200 many=1200
consumer=inventory.reserve-stock

# How far the last checkpoint is must not matter: no whole pages in WAL.
own_server "shared_buffers = 256MB"

# ids FIRST STEP COUNT: a query for so many ids
ids()
{
    echo "SELECT $kind(i) AS m FROM generate_series($1, $1 + ($3 - 1) * $2, $2) i"
}

# fill: so many records in a sealed generation and in the current one, and as
# many rows by hand; leaves the ids to measure with in files.
fill()
{
    start_own
    sql >/dev/null <<SQL
SET client_min_messages = warning;
DROP EXTENSION IF EXISTS idem_inbox CASCADE;
DROP TABLE IF EXISTS plain_inbox;
SQL
    create
    repeatable_uuids
    sql >/dev/null <<SQL
SELECT count(idem_claim(m, '$consumer')) FROM ($(ids 1 1 "$sealed")) i;
SQL
    seal
    build_filter
    sql >/dev/null <<SQL
SELECT count(idem_claim(m, '$consumer')) FROM ($(ids $((sealed + 1)) 1 "$current")) i;
INSERT INTO plain_inbox SELECT m, '$consumer' FROM ($(ids 1 1 $((sealed + current)))) i;
VACUUM ANALYZE plain_inbox, idem_generation_1, idem_generation_2;
\\o $work/new
$(ids $((sealed + current + 1)) 1 "$many");
\\o $work/duplicate
$(ids $((sealed + 1)) $((current / many)) "$many");
\\o $work/sealed
$(ids 1 $((sealed / many)) "$many");
SQL
    stop_own
}

# transactions STATEMENT IDS: input for the server.  Calls of pg_backend_pid()
# divide the profile, so that each warm-up is a part of its own.
transactions()
{
    echo "prepare c(text) as $1"
    sed -e "s/.*/execute c('&')/" -e "${few}a select pg_backend_pid()" "$work/$2"
    echo "select pg_backend_pid()"
    echo "deallocate c"
}

# profile: one run of everything.  Looking up all ids first loads their pages.
profile()
{
    local outcome

    {
        echo "prepare l(text) as $look"
        sed "s/.*/execute l('&')/" "$work"/{new,duplicate,sealed}
        transactions 'select $1' duplicate
        transactions 'select $1 where $1 is null' duplicate
        for outcome in new duplicate sealed; do
            transactions "$claim" $outcome
            transactions "$insert" $outcome
        done
    } | valgrind --tool=callgrind --callgrind-out-file="$work/callgrind" --dump-before=pg_backend_pid \
        postgres --single -D "$data" postgres >/dev/null 2>"$work/errors"
    ! grep -E 'ERROR|FATAL|WARNING:  ' "$work/errors" >&2
}

# each N: instructions per transaction of the profile's Nth statement
each()
{
    calc "$(sed -n 's/^summary: //p' "$work/callgrind.$((2 * $1))") / ($many - $few)" %.0f
}

claim="select idem_claim(\$1, '$consumer')"
insert="insert into plain_inbox values (\$1, '$consumer') on conflict do nothing"
look="select idem_seen(\$1, '$consumer'), exists (select from plain_inbox where message_id = \$1 and consumer = '$consumer')"

cat <<TABLE
## Instructions per claim

Thousands of instructions that one prepared claim or INSERT adds to an otherwise empty transaction,
with $sealed sealed and $current current records in shared buffers.

| Message | Ids | idem_inbox | Plain table | Ratio |
|---|---|---|---|---|
TABLE
for kind in $kinds; do
    fill
    profile
    n=3
    for outcome in new duplicate sealed; do
        ours=$(($(each $n) - $(each 1)))
        theirs=$(($(each $((n + 1))) - $(each 2)))
        n=$((n + 2))
        ratio=$(calc "$ours / $theirs")
        case $outcome in
            new) name='new' ;;
            duplicate) name='duplicate, current' ;;
            sealed) name='duplicate, sealed' ;;
        esac
        printf '| %s | %s | %.1f | %.1f | %.2f |\n' "$name" "$kind" \
            "$(calc "$ours / 1000")" "$(calc "$theirs / 1000")" "$ratio"
    done
done
cat <<TABLE

Command: \`make bench BENCH=instructions\`. Counted by callgrind, without full-page images.
TABLE
