#!/bin/bash
# The instructions to store, lease and delete an outgoing message, in both editions.
# Counted by callgrind on a single-user server.

# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

backlog=20000
warm_up=7    # PostgreSQL plans a prepared statement's first five executions anew
own_server "shared_buffers = 256MB"
body="repeat('x', 200)::bytea"

# repeat COUNT STATEMENT...: a # in a statement becomes the number of the repetition.
repeat()
{
    local n count=$1

    shift
    for n in $(seq "$count"); do
        printf '%s\n' "${@//#/$n}"
    done
}

# part NAME COUNT STATEMENT...: a part of the profile, which pg_backend_pid() starts and ends.
part()
{
    local name=$1 count=$2

    shift 2
    repeat $warm_up "${@//#/0#}"
    echo "select pg_backend_pid()"
    repeat "$count" "$@"
    echo "select '$name' as part, $count as repetitions, pg_backend_pid()"
}

# store COUNT KEY: a transaction for each message.  The key is an expression in its number, n.
store()
{
    echo "do \$\$ begin for n in 1 .. $1 loop" \
        "perform idem_enqueue('s', 'orders', $body, null, ($2)::text); commit; end loop; end \$\$"
}

# A round deletes what the previous one has leased, whose ids a setting carries.
# The leases are long, so that the count does not depend on the machine's speed.
round=(begin "execute sent" "execute lease" commit)
prepare_relay()
{
    echo "select set_config('bench.ids', '{}', false)"
    echo "prepare sent as select idem_sent(current_setting('bench.ids')::uuid[])"
    echo "prepare lease as select set_config('bench.ids', coalesce(array_agg(id), '{}')::text, false) is null" \
        "from idem_unsent_lease('s', $1, '0', '1 day', 16777216, null, '{mail}')"
}

# single [COMMAND...]: runs the standard input in the database $edition, under that command.
single()
{
    "$@" postgres --single -D "$data" "$edition" >"$work/output" 2>"$work/errors"
    if grep -E 'ERROR|FATAL' "$work/errors" >&2; then
        exit 1
    fi
}

# fresh: empties the outbox, and runs the standard input without counting.
fresh()
{
    { echo "truncate idem_outbox"; cat; } | single
}

# Appends "name, instructions" for each part: per deleted message if it deletes any, or else per repetition.
profile()
{
    single valgrind --tool=callgrind --callgrind-out-file="$work/profile" --dump-before=pg_backend_pid
    awk -F '"' -v profile="$work/profile" '
        /idem_sent = / { deleted += $2 }
        /: part = / { name = $2 }
        /: repetitions = / { repetitions = $2 }
        /pg_backend_pid = / {
            if (++n % 2 == 0) {
                while ((getline line <(profile "." n)) > 0 && !sub(/^summary: /, "", line))
                    continue
                close(profile "." n)
                print name, line / (deleted ? deleted : repetitions)
            }
            deleted = 0
        }' "$work/output" >>"$work/$edition"
}

# relay NAME BATCH: about 1,500 messages.
relay()
{
    { prepare_relay "$2"; part "$1" $((1500 / $2)) "${round[@]}"; } | profile
}

measure_calls()
{
    fresh <<<"select idem_register('s')"
    {
        prepare_relay 100
        echo "prepare effect as select count(*) from idem_unsent_lease('s', 10, '0', '15 s', 16777216, '{mail}', null, true)"
        echo "prepare nothing(text) as select \$1, $body is null"
        echo "prepare enqueue(text) as select idem_enqueue('s', 'orders', $body, null, \$1)"
        echo "prepare claim(text) as select idem_claim(\$1, 's')"
        echo "prepare complete as select idem_complete()"
        echo "prepare send(text) as select idem_send('orders', $body, null, \$1, 's')"
        echo "prepare ready(text) as select set_config('bench.ids', array_agg(id)::text, false) is null" \
            "from idem_unsent_ready(\$1, 's')"
        part nothing 100 "execute nothing('#')"
        part empty 100 "execute lease"
        part effect 100 "execute effect"
        part one 100 "execute enqueue('#')" "${round[@]}"
        echo "execute sent"
        part claim 100 begin "execute claim('a#')" "execute complete" commit
        part send 100 begin "execute claim('b#')" "execute send('b#')" "execute complete" commit
        part publish 100 "execute ready('b#')" "execute sent"
        part unkeyed 100 "execute enqueue(null)"
        part keyed 100 "execute enqueue('#')"
    } | profile
}

measure_relay()
{
    store $backlog null | fresh
    relay no_keys 100
    store $backlog 'n % 1000' | fresh
    relay in_turn 100
}

# row TITLE PART [OTHER]: less the other part.
row()
{
    printf '| %s |' "$1"
    for edition in extension portable; do
        awk -v part="$2" -v other="${3:-}" '{ count[$1] = $2 }
            END { printf " %.0f |", (count[part] - count[other]) / 1000 }' "$work/$edition"
    done
    echo
}

start_own
sql -c "CREATE DATABASE extension" -c "CREATE DATABASE portable"
sql -d extension -c "CREATE EXTENSION idem_inbox"
sql -d portable -f "$here/../portable/idem_inbox.sql"
stop_own
for edition in extension portable; do
    measure_calls
    measure_relay
done

cat <<TEXT
## Instructions per outgoing message

Thousands of instructions for a message of 200 bytes. The statements are prepared, and are counted with their transactions.

| Step | Extension | Portable |
|---|--:|--:|
$(row "For comparison, a statement that reads no table" nothing)
$(row "\`idem_enqueue()\` without a key" unkeyed)
$(row "\`idem_enqueue()\` with a key" keyed)
$(row "What \`idem_send()\` adds to a handler's transaction" send claim)
$(row "\`idem_unsent_ready()\` and \`idem_sent()\` after it" publish)
$(row "A lease that finds the outbox empty" empty)
$(row "The same for one effect's destination" effect)
$(row "A relay's round for a single message" one keyed)
$(row "Leasing and deleting a message without a key" no_keys)
$(row "The same with 1,000 keys in turn" in_turn)

A round is one transaction, which deletes the previous round's messages and leases up to 100 more. The last two rows are for about 1,500 messages from a backlog of $backlog,
and do not include sending them to a client. A message that had to be held and woken is written twice more.

Command: \`make bench BENCH=outbox\`. Counted by callgrind.
TEXT
