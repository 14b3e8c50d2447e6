#!/bin/bash
# What order per key costs in both editions: a claim's instructions behind many held
# letters, and draining a line.
#
#     ROWS=100000      held letters
#     MESSAGES=20000   the longer of the two lines that are drained

# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

held=${ROWS:-100000} long=${MESSAGES:-20000} claims=200
own_server "shared_buffers = 512MB"

install()
{
    sql -d postgres -c "CREATE DATABASE $PGDATABASE"
    if [ "$PGDATABASE" = extension ]; then
        sql -c "CREATE EXTENSION idem_inbox"
    else
        sql -f "$here/../portable/idem_inbox.sql"
    fi
    sql -c "SELECT idem_register('c')" >/dev/null
}

# fill HELD KEYS DELAY: that many letters behind one for each key, all due after the delay.
fill()
{
    sql -c "TRUNCATE idem_record, idem_letter, idem_wakeup" \
        -c "SELECT count(idem_receive(i, 'c', 'body', after => '$3') AND idem_set_key(i, 'c', (i % $2)::text))
            FROM generate_series(1, $1 + $2) i" >/dev/null
}

# drain LENGTH: seconds to take and claim a line, letter by letter.
drain()
{
    local started

    fill $(($1 - 1)) 1 0
    started=$(date +%s.%N)
    pgbench -n -M prepared -t "$1" -f - >/dev/null <<'SQL' || return
SELECT message_id FROM idem_retry_take('c') \gset
SELECT idem_complete() AS completed WHERE idem_claim_retry(:message_id::text, 'c') = 'claimed' \gset
SQL
    calc "$(date +%s.%N) - $started" %.2f
}

# instructions CALL: thousands for each transaction of a claim.  The first round warms up.
instructions()
{
    {
        echo "prepare claim(text) as select $1, idem_complete()"
        for round in 1 2; do
            seq -f "execute claim('${1%%(*}-$round-%g')" $claims
            echo "select pg_backend_pid()"
        done
    } | valgrind --tool=callgrind --callgrind-out-file="$work/profile" --dump-before=pg_backend_pid \
        postgres --single -D "$data" "$PGDATABASE" >"$work/output" 2>"$work/errors"
    if [ "$(grep -c '= "claimed"' "$work/output")" -ne $((2 * claims)) ]; then
        cat "$work/errors" >&2
        return 1
    fi
    calc "$(sed -n 's/^summary: //p' "$work/profile.2") / $claims / 1000" %.1f
}

set -e
for edition in extension portable; do
    export PGDATABASE=$edition
    start_own
    install
    short_time=$(drain $((long / 10)))
    long_time=$(drain "$long")
    fill "$held" $((held / 2)) '1 day'
    # Consume the wake-up rows that storing has left.
    sql -c "SELECT idem_retry_take('c', $((held * 2)))" -c "VACUUM idem_wakeup"
    stop_own
    plain=$(instructions "idem_claim(\$1, 'c')")
    keyed=$(instructions "idem_claim_in_order(\$1, 'c', '5-free')")
    echo "| $edition | $(calc "$keyed / $plain" %.2f) | $short_time | $long_time |" \
        "$(calc "$long_time / $short_time" %.1f) |" >>"$work/costs"
done

cat <<TEXT
## Order per key

The first ratio compares the instructions of a transaction with a keyed claim and with an ordinary one, while $held messages of other keys are held.
A line is drained by one client with an empty handler, without vacuum and with \`fsync = off\`.

| Edition | Keyed, to ordinary | Draining $((long / 10)), s | Draining $long, s | Ratio |
|---|--:|--:|--:|--:|
$(cat "$work/costs")

Command: \`make bench BENCH=keys\`.
TEXT
