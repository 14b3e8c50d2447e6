#!/bin/bash
# The starter inbox compared with the portable edition and a plain inbox table, in instructions
# for a new message's transaction and in bytes on disk.

set -eu
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

rows=${ROWS:-100000}
few=20 many=220
consumer=inventory.reserve-stock

own_server "shared_preload_libraries = ''"
start_own
create
# Rows arrive one by one, as claims do.  The role is an ordinary one, since a superuser skips the privilege checks.
sql -c "DROP EXTENSION idem_inbox" -f "$here/../examples/starter/inbox.sql" \
    -c "CREATE SCHEMA portable; SET idem.schema = portable" -f "$here/../portable/idem_inbox.sql" -f - >/dev/null <<SQL
CREATE ROLE app;
SELECT portable.idem_setup('{$consumer}', role => 'app');
INSERT INTO inbox.consumer VALUES ('$consumer');
GRANT USAGE ON SCHEMA inbox TO app;
GRANT ALL ON inbox.consumer, inbox.processed, plain_inbox TO app;
INSERT INTO plain_inbox
SELECT md5(i::text)::uuid, '$consumer', now() - interval '10 ms' * ($rows - i) FROM generate_series(1, $rows) i;
INSERT INTO inbox.processed SELECT consumer, message_id, received_at FROM plain_inbox ORDER BY received_at;
INSERT INTO portable.idem_record (written_at, received_at, completed_at, consumer_id, claim_number, message_id)
SELECT received_at, received_at, received_at, 1, 1, message_id FROM plain_inbox ORDER BY received_at;
VACUUM ANALYZE;
SQL
read -r bytes plain_bytes < <(sql -F ' ' -c "
    SELECT pg_total_relation_size('inbox.processed') / $rows, pg_total_relation_size('plain_inbox') / $rows")

# transactions CLAIM [COMPLETION]: one for each line.  Calls of pg_backend_pid() divide the profile,
# which leaves out the warm-up.
transactions()
{
    echo "DEALLOCATE ALL; PREPARE claim(text) AS $1; ${2:+PREPARE complete AS $2}"
    sql -c "SELECT gen_random_uuid() FROM generate_series(1, $many)" |
        sed -e "s/.*/BEGIN; EXECUTE claim('&'); ${2:+EXECUTE complete;} COMMIT/" -e "${few}a SELECT pg_backend_pid()"
    echo "SELECT pg_backend_pid()"
}

{
    echo "SET ROLE app"
    for schema in inbox portable; do
        transactions "SELECT $schema.idem_claim(\$1, '$consumer')" "SELECT $schema.idem_complete()"
    done
    transactions "INSERT INTO plain_inbox VALUES (\$1, '$consumer') ON CONFLICT DO NOTHING"
} >"$work/input"
stop_own
valgrind --tool=callgrind --callgrind-out-file="$work/callgrind" --dump-before=pg_backend_pid \
    postgres --single -D "$data" postgres <"$work/input" >/dev/null 2>"$work/errors"
if grep -E 'ERROR|FATAL' "$work/errors" >&2; then
    exit 1
fi

# thousands N: of instructions, for each transaction of the Nth system
thousands()
{
    calc "$(sed -n 's/^summary: //p' "$work/callgrind.$((2 * $1))") / ($many - $few) / 1000"
}

starter=$(thousands 1) portable=$(thousands 2) plain=$(thousands 3)

cat <<TEXT
## The starter inbox

With its guards on and $rows records, [the starter](../start/starter.md) takes $(calc "$starter" %.0f) thousand instructions for a new message's whole transaction.
That is $(calc "$starter / $portable" %.2f) times as many as the portable edition, and $(calc "$starter / $plain" %.2f) times as many as the plain table. A record takes $bytes bytes, and $plain_bytes in the plain table.

Command: \`make bench BENCH=starter\`.
TEXT
