#!/bin/bash
# The portable edition compared with a plain inbox table: instructions per claim,
# transactions per second over a 0.5 ms network, and the speed of expiry.
# TIMINGS=no counts instructions only.

set -eu
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"
. "$here/../test/lib/rabbitmq.sh"

sizes=${SIZES:-1000000 10000000}
few=50 many=450
consumer=inventory.reserve-stock
claim="SELECT portable.idem_claim(ID, '$consumer')"
insert="INSERT INTO plain_inbox VALUES (ID, '$consumer') ON CONFLICT DO NOTHING"

read -r port far_port <<<"$(free_ports 2)"
own_server "listen_addresses = '127.0.0.1'" "port = $port" "shared_preload_libraries = ''" \
    "shared_buffers = 2GB" "work_mem = 1GB"
export PGPORT=$port
start_own
create
# An ordinary role, since a superuser skips the privilege checks.
sql -c "CREATE SCHEMA portable" -c "SET search_path = portable" -f "$here/../portable/idem_inbox.sql" \
    -c "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA portable TO app;
        GRANT EXECUTE ON FUNCTION idem_claim TO app; GRANT INSERT ON public.plain_inbox TO app;
        CREATE TABLE public.stock AS SELECT 0 AS reserved; GRANT ALL ON public.stock TO app;
        SELECT idem_register('$consumer', owner => 'app')" >/dev/null
gcc -O2 -pthread -o "$work/wire" "$here/../test/lib/wire.c"

# fill FIRST LAST: the same random UUIDs in both tables
fill()
{
    sql <<SQL
WITH id AS (INSERT INTO plain_inbox
            SELECT m, '$consumer' FROM (SELECT md5(i::text)::uuid FROM generate_series($1, $2) i ORDER BY 1) i(m)
            RETURNING message_id)
INSERT INTO portable.idem_record (written_at, received_at, completed_at, consumer_id, claim_number, message_id)
SELECT now(), now(), now(), 1, 1, message_id FROM id;
VACUUM ANALYZE;
SQL
}

# instructions STATEMENT IDS: per transaction, in a single-user server.  Calls of
# pg_backend_pid() divide the profile, which leaves out the start and the warm-up.
instructions()
{
    {
        echo "SET ROLE app"
        echo "PREPARE c(text) AS ${1//ID/\$1}"
        sed -e "s/.*/EXECUTE c('&')/" -e "${few}a SELECT pg_backend_pid()" "$work/$2"
        echo "SELECT pg_backend_pid()"
    } | valgrind --tool=callgrind --callgrind-out-file="$work/callgrind" --dump-before=pg_backend_pid \
        postgres --single -D "$data" -c shared_buffers=64MB postgres >/dev/null 2>"$work/errors"
    if grep -E 'ERROR|FATAL' "$work/errors" >&2; then
        return 1
    fi
    calc "$(sed -n 's/^summary: //p' "$work/callgrind.2") / ($many - $few)" %.0f
}

# rate STATEMENT: with BEGIN, an UPDATE and COMMIT, a round trip each
rate()
{
    printf '%s;\n' BEGIN "${1//ID/gen_random_uuid()::text}" "UPDATE stock SET reserved = reserved + 1" COMMIT \
        >"$work/script"
    SECONDS_EACH=${SECONDS_EACH:-1} tps "$work/script" 1 -h 127.0.0.1 -p "$far_port" -U app
}
rate_of_claim() { rate "$claim"; }
rate_of_insert() { rate "$insert"; }

cat <<'TEXT'
## The portable edition

`idem_claim()` of `portable/idem_inbox.sql` compared with `INSERT … ON CONFLICT DO NOTHING`
into a plain inbox table, with random UUIDs. Instructions are what the statement adds to a
transaction that does nothing. The timed transaction is BEGIN, claim, UPDATE and COMMIT,
from one client over a network with a round trip of 0.5 ms.

| records | measure | portable | plain table | ratio |
|---|---|---|---|---|
TEXT
filled=0
for size in $sizes; do
    fill $((filled + 1)) "$size"
    filled=$size
    sql -c "SELECT md5('$size-' || i)::uuid FROM generate_series(1, $many) i" >"$work/new"
    sql -c "SELECT md5(i::text)::uuid FROM generate_series(1, $many) i" >"$work/duplicate"
    stop_own
    value=${value:-$(instructions 'SELECT ID' new)}
    nothing=${nothing:-$(instructions 'SELECT ID WHERE ID IS NULL' new)}
    for ids in new duplicate; do
        ours=$(instructions "$claim" $ids)
        theirs=$(instructions "$insert" $ids)
        ratio=$(calc "($ours - $value) / ($theirs - $nothing)" %.2f)
        echo "| $size | instructions, $ids | $((ours - value)) | $((theirs - nothing)) | $ratio |"
    done
    start_own
    [ "${TIMINGS:-yes}" = yes ] || continue

    "$work/wire" "$far_port" "$port" 500 >"$work/wire.$size" &
    until grep -qs ready "$work/wire.$size"; do
        sleep 0.01
    done
    alternate "${ROUNDS:-7}" rate_of_claim rate_of_insert
    kill $!
    printf '| %s | transactions per second | %.0f | %.0f | %.2f |\n' \
        "$size" "$ours" "$theirs" "$ratio"
done

if [ "${TIMINGS:-yes}" = yes ]; then
    echo "${claim//ID/gen_random_uuid()}" >"$work/script"
    claims=$(tps "$work/script" 1)
    deleted=$(sql <<'SQL'
UPDATE portable.idem_setting SET retention = '1 second';
SELECT count(*) AS records FROM portable.idem_record \gset
SELECT now() AS started \gset
SELECT count(portable.idem_maintain()) FROM generate_series(1, 20) \gset
SELECT round((:records - count(*)) / extract(epoch FROM now() - :'started')) FROM portable.idem_record;
SQL
    )
    printf '\nMaintenance deletes %s records per second; a local client that only claims adds %.0f.\n' \
        "$deleted" "$claims"
fi
echo
echo "Command: \`make bench BENCH=portable\`. Counted by callgrind; rates are medians, with fsync off."
