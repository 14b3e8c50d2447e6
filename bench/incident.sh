#!/bin/bash
# An incident in both editions: what an operator and a retry loop pay with many letters stored.

set -eu -o pipefail
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

read -r small large <<<"${SIZES:-100000 1000000}"
blocks="Shared Hit Blocks,Shared Read Blocks"

own_server "shared_buffers = 4GB" "max_wal_size = 16GB"
start_own
sql -c "CREATE DATABASE extension" -c "CREATE DATABASE portable"
sql -d extension -c "CREATE EXTENSION idem_inbox"
sql -d portable -f "$here/../portable/idem_inbox.sql"

# fill FIRST LAST: parked letters.  Every hundredth has a body that is stored out of line.
# All but the first are copies of its rows, which is much faster than idem_fail().
fill()
{
    sql -v first="$1" -v last="$2" <<'SQL'
SELECT idem_fail(md5(:first::text)::uuid, 'c', 'no price for "Dune"', 'body', retry => false) \g /dev/null
SELECT format('INSERT INTO %1$s SELECT %2$s FROM %1$s, generate_series(%3$s + 1, %4$s) i WHERE message_id = %5$L',
	attrelid::regclass,
	string_agg(CASE attname
		WHEN 'message_id' THEN 'md5(i::text)::uuid::text'
		WHEN 'first_at' THEN 'clock_timestamp()'
		WHEN 'reason' THEN $$format('no price for "book %s"', i)$$
		WHEN 'body' THEN $$(SELECT string_agg(sha256((i + n)::text::bytea), '')
							FROM generate_series(1, CASE i % 100 WHEN 0 THEN 200 ELSE 4 END) n)$$
		ELSE quote_ident(attname) END, ', ' ORDER BY attnum),
	:first, :last, md5(:first::text)::uuid)
FROM pg_attribute
WHERE attrelid IN ('idem_record'::regclass, 'idem_letter'::regclass) AND attnum > 0 AND NOT attisdropped
GROUP BY attrelid \gexec
VACUUM ANALYZE;
SQL
}

# explain FIELDS QUERY...: figures of the last query, one a line; the others warm the session up.
# In FIELDS, a semicolon separates the figures, and a comma the fields that one adds up.
# A query shows that it has done its work by returning a row.
explain()
{
    local fields=$1

    shift
    {
        [ $# -eq 1 ] || printf '%s \\g /dev/null\n' "${@:1:$#-1}"
        echo "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) ${*: -1}"
    } | sql | python3 -c "
import json, sys
[result] = json.load(sys.stdin)
assert result['Plan']['Actual Rows'] > 0
for figure in sys.argv[1].split(';'):
    print(round(sum((result | result['Plan'])[field] for field in figure.split(','))))" "$fields"
}

# buffers QUERY: of its third run, with a different letter in place of ID each time.
buffers()
{
    local queries=() i

    for i in 1 2 3; do
        queries+=("${1//ID/md5(\'$((letter + i))\')::uuid::text}")
    done
    explain "$blocks" "${queries[@]}"
}

# body_blocks QUERY
body_blocks()
{
    sql -c BEGIN -c "CREATE TEMP TABLE result AS $1" -c "
        SELECT pg_stat_get_xact_blocks_fetched(reltoastrelid) FROM pg_class WHERE relname = 'idem_letter'"
}

# Prints one figure a line, in the order of the table's rows.
measure()
{
    local letter=$(($1 / 2))

    buffers "SELECT WHERE idem_replay('c', ARRAY[ID]) = 1"
    letter=$((letter + 3))
    buffers "SELECT WHERE idem_settle(ID, 'c', 'letter', 'dismiss')"
    explain "Execution Time" "SELECT * FROM idem_health()"
    body_blocks "SELECT * FROM idem_health()"
    explain "Execution Time" "SELECT * FROM idem_causes"
    explain "Execution Time;$blocks" "SELECT WHERE idem_replay('c') > $1 - 100"
    sql -c "VACUUM ANALYZE"
    buffers "SELECT * FROM idem_retry_take('c', 1)"
}

# Transaction ids that 100 messages use from idem_receive() to their commit, per message.
commits()
{
    local before

    sql -c "SELECT idem_register('fresh')" >/dev/null
    before=$(sql -c "SELECT pg_snapshot_xmax(pg_current_snapshot())")
    for i in $(seq 100); do
        echo "SELECT idem_receive($i, 'fresh', 'body');"
        echo "SELECT message_id FROM idem_retry_take('fresh', 1);"
        echo "BEGIN; SELECT idem_claim_retry($i, 'fresh'), idem_complete(); COMMIT;"
    done | sql >/dev/null
    calc "($(sql -c "SELECT pg_snapshot_xmax(pg_current_snapshot())") - $before) / 100" %.1f
}

printf '%s\n' "Replaying one letter, buffers" "Dismissing one, buffers" "\`idem_health()\`, ms" \
    "Blocks of bodies that it reads" "\`idem_causes\`, ms" "Replaying all, ms" \
    "Replaying all, buffers" "Taking one after that, buffers" >"$work/labels"
for edition in extension portable; do
    export PGDATABASE=$edition
    fill 1 "$small"
    measure "$small" >"$work/$edition.small"
    sql -c "UPDATE idem_letter SET due_at = NULL, leased_until = NULL"
    fill $((small + 1)) "$large"
    measure "$large" >"$work/$edition.large"
    commits >"$work/$edition.commits"
done

cat <<EOF
## An incident

One consumer's parked letters, all in shared buffers, with \`fsync = off\`. Each time is that of one run.

| Letters | Extension, $small | Extension, $large | Portable, $small | Portable, $large |
|---|--:|--:|--:|--:|
$(cd "$work" && paste -d '|' labels {extension,portable}.{small,large} | sed 's/|/ | /g; s/.*/| & |/')

A message that is received, taken alone and processed needs $(cat "$work/extension.commits") writing commits,
and $(cat "$work/portable.commits") in the portable edition.

Command: \`make bench BENCH=incident\`.
EOF
