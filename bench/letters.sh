#!/bin/bash
# The instructions of a message that is received, taken and claimed, of a claim without a
# letter, and of a delivery, in both editions.  Counted by callgrind on a single-user server.
# Each call is a prepared statement, and its whole transaction is counted.

# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

batch=10 warm_up=100
messages=$(((${MESSAGES:-300} + batch - 1) / batch * batch))
own_server "shared_buffers = 128MB"

start_own
sql -c "CREATE DATABASE extension" -c "CREATE DATABASE portable"
sql -d extension -c "CREATE EXTENSION idem_inbox"
sql -d portable -f "$here/../portable/idem_inbox.sql"
for edition in extension portable; do
    sql -d $edition -c "SELECT idem_register('orders')" >/dev/null
done
mapfile -t ids < <(sql -c "SELECT md5(i::text)::uuid FROM generate_series(1, $warm_up + $messages) i")
stop_own

# round ID...: the three steps.  pg_backend_pid() ends each one's part of the profile.
round()
{
    printf "execute receive('%s')\n" "$@"
    echo "select pg_backend_pid()"
    seq $(($# / batch)) | sed 's/.*/execute take/'
    echo "select pg_backend_pid()"
    printf "execute retry('%s')\n" "$@"
    echo "select pg_backend_pid()"
}

# claim ID...: plain claims.  Other digits keep their ids apart from those of the letters.
claim()
{
    printf "execute claim('%s')\n" "$@" | tr 0-9 1-90
    echo "select pg_backend_pid()"
}

# transactions PREFIX STATEMENT...: one for each message, with a warm-up.  ID stands for its id.
transactions()
{
    local id

    for id in "${ids[@]}"; do
        [ "$id" != "${ids[warm_up]}" ] || echo "select pg_backend_pid()"
        printf '%s\n' begin "${@:2}" commit | sed "s/ID/'$1$id'/"
    done
    echo "select pg_backend_pid()"
}

# deliveries: new messages, without a handler.
deliveries()
{
    local body

    body="'{\"text\": \"$(printf %188s '' | tr ' ' x)\"}'"
    echo "prepare deliver as select idem_deliver(\$1::bytea, \$2, \$3, \$4, idem_text(\$5), \$6, \$7)"
    echo "prepare done as select idem_done()"
    transactions b "execute deliver(ID, 'orders', $body, '{}', NULL, 'new', '61 s')" "execute done"
}

# profile EDITION.  The take only counts its rows, because printing them is expensive.
profile()
{
    {
        echo "prepare receive(text) as select idem_receive(\$1, 'orders'," \
            "repeat('x', 200)::bytea, '{\"type\": \"order\"}', '0123456789abcdef')"
        echo "prepare take as select count(*) from idem_retry_take('orders', $batch, '1 hour', 1)"
        echo "prepare retry(text) as select idem_claim_retry(\$1, 'orders'), idem_complete()"
        echo "prepare claim(text) as select idem_claim(\$1, 'orders'), idem_complete()"
        claim "${ids[@]:0:warm_up}"
        claim "${ids[@]:warm_up}"
        round "${ids[@]:0:warm_up}"
        round "${ids[@]:warm_up}"
        deliveries
    } | valgrind --tool=callgrind --callgrind-out-file="$work/$1" --dump-before=pg_backend_pid \
        postgres --single -D "$data" "$1" >"$work/output" 2>"$work/errors"

    if [ "$(grep -c '= "claimed"' "$work/output")" -ne $((3 * (warm_up + messages))) ] ||
        grep -qE 'ERROR|FATAL' "$work/errors"; then
        echo "$1: not every message was processed" >&2
        cat "$work/errors" >&2
        exit 1
    fi
}

# each EDITION PART: thousands of instructions per message.  Parts 1, 3 to 5 and 9 warm up.
each()
{
    calc "$(sed -n 's/^summary: //p' "$work/$1.$2") / $messages / 1000"
}

cat <<TEXT
## Instructions per stored message

These are the thousands of instructions that a message of 200 bytes needs to be stored, taken in a batch
of $batch, and claimed. The last column is for a new message that \`idem_deliver()\` and \`idem_done()\` process instead.

| Edition | Receive | Take | Claim | Total | Ratio to an ordinary claim | A delivery |
|---|--:|--:|--:|--:|--:|--:|
TEXT
for edition in extension portable; do
    profile $edition
    receive=$(each $edition 6) take=$(each $edition 7) retry=$(each $edition 8)
    printf '| %s | %.0f | %.0f | %.0f | %.0f | %.1f | %.0f |\n' $edition "$receive" "$take" "$retry" \
        "$(calc "$receive + $take + $retry")" "$(calc "($receive + $take + $retry) / $(each $edition 2)")" \
        "$(each $edition 10)"
done
cat <<TEXT

Command: \`make bench BENCH=letters\`.
TEXT
