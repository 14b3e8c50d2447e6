#!/bin/bash
# The instructions to store, lease and delete an outgoing message, in both editions.
# Counted by callgrind on a single-user server.

# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

batch=100 batches=10 warm_up=7 held=${ROWS:-100000}
own_server "shared_buffers = 128MB" "autovacuum = off"

# store SENDER COUNT KEY: the key is an expression in the message's number, n.
store()
{
    sql -c "SELECT count(idem_enqueue('$1', 'orders', repeat('x', 200)::bytea, NULL, ($3)::text))
            FROM generate_series(1, $2) n" >/dev/null
}

# Each case has a sender with a backlog of 3,000 messages.
fill()
{
    store blocked $((held + 1)) "'stuck'"
    sql -c "SELECT idem_unsent_report('blocked', id, try, 'refused', false)
            FROM idem_unsent_lease('blocked')" >/dev/null
    until [ "$(sql -Atc "SELECT count(held) FROM idem_outbox")" -eq "$held" ]; do
        sql -c "SELECT idem_unsent_lease('blocked')" >/dev/null
    done
    store unkeyed 3000 NULL
    store keyed 3000 "n % 1000"
    store blocked 3000 "n % 1000"
    sql -c VACUUM
}

# twice WARM_UP COUNT STATEMENT: two parts of the profile, which pg_backend_pid() ends.
twice()
{
    local count

    for count in "$1" "$2"; do
        seq "$count" | sed "s/.*/$3/"
        echo "select pg_backend_pid()"
    done
}

profile()
{
    {
        echo "prepare relay(text) as select idem_sent(array_agg(id)) from idem_unsent_lease(\$1, $batch)"
        echo "prepare store(text) as select idem_enqueue('keyed', 'orders', repeat('x', 200)::bytea, NULL, \$1)"
        for sender in unkeyed keyed blocked; do
            twice $warm_up $batches "execute relay('$sender')"
        done
        twice $warm_up $batch "execute store(NULL)"
        twice $warm_up $batch "execute store('&')"
    } | valgrind --tool=callgrind --callgrind-out-file="$work/$1" --dump-before=pg_backend_pid \
        postgres --single -D "$data" "$1" >"$work/output" 2>"$work/errors"

    if [ "$(grep -c "idem_sent = \"$batch\"" "$work/output")" -ne $((3 * (warm_up + batches))) ] ||
        grep -qE 'ERROR|FATAL' "$work/errors"; then
        echo "$1: not every batch was full" >&2
        cat "$work/errors" >&2
        exit 1
    fi
}

# row NAME PART MESSAGES
row()
{
    printf '| %s |' "$1"
    for edition in extension portable; do
        printf ' %.0f |' "$(calc "$(sed -n 's/^summary: //p' "$work/$edition.$2") / $3 / 1000")"
    done
    echo
}

start_own
sql -c "CREATE DATABASE extension" -c "CREATE DATABASE portable"
sql -d extension -c "CREATE EXTENSION idem_inbox"
sql -d portable -f "$here/../portable/idem_inbox.sql"
PGDATABASE=extension fill
PGDATABASE=portable fill
stop_own
profile extension
profile portable

cat <<TEXT
## Instructions per outgoing message

Thousands of instructions per message of 200 bytes. \`idem_enqueue()\` is counted with its whole transaction.
Messages are leased and deleted in batches of $batch, without the cost of sending their rows to a client.

| Step | Extension | Portable |
|---|--:|--:|
$(row "Enqueue, without a key" 8 $batch)
$(row "Enqueue, with a key" 10 $batch)
$(row "Lease and delete, without keys" 2 $((batch * batches)))
$(row "Lease and delete, with 1,000 keys" 4 $((batch * batches)))
$(row "The same, behind $held held messages" 6 $((batch * batches)))

Command: \`make bench BENCH=outbox\`. Counted by callgrind.
TEXT
