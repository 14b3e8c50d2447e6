#!/bin/bash
# The portable edition compared with a plain inbox table, in instructions per call.

set -eu
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

sizes=${SIZES:-1000000}
few=20 many=220
consumer=inventory.reserve-stock
claim="SELECT portable.idem_claim(ID, '$consumer')"
insert="INSERT INTO plain_inbox VALUES (ID, '$consumer') ON CONFLICT DO NOTHING"
complete="SELECT portable.idem_complete()"

# Label, kind of argument, the portable edition's statements, and the plain one.
calls=(
    "new|new|$claim; $complete|$insert"
    "new, completed by id|new|$claim; ${complete%)}ID, '$consumer')|$insert"
    "duplicate|duplicate|$claim|$insert"
    "new, with \`max_wait\`|new|${claim%)}, max_wait => '1 s'); $complete|$insert"
    "new uuid, with the fingerprint of a short text|uuid|${claim%)}, portable.idem_fingerprint(ID::text)); $complete|$insert"
    "stream position|position|SELECT portable.idem_claim_position('orders/0', ID, '$consumer'); $complete|UPDATE plain_offsets \
SET position = ID WHERE consumer = '$consumer' AND stream = 'orders/0' AND position < ID"
)

own_server "shared_preload_libraries = ''" "shared_buffers = 2GB" "work_mem = 1GB"
start_own
create
# An ordinary role, since a superuser skips the privilege checks.
sql -c "CREATE SCHEMA portable" -c "SET search_path = portable" -c "SET client_min_messages = error" \
    -f "$here/../portable/idem_inbox.sql" \
    -c "CREATE ROLE app LOGIN; SELECT idem_grant('app', 'consumer');
        CREATE TABLE public.plain_offsets (consumer text, stream text, position bigint, PRIMARY KEY (consumer, stream));
        INSERT INTO public.plain_offsets VALUES ('$consumer', 'orders/0', 0);
        GRANT ALL ON public.plain_inbox, public.plain_offsets TO app;
        SELECT idem_register('$consumer', owner => 'app'), idem_import_position('orders/0', 0, '$consumer')" >/dev/null

# fill FIRST LAST: the same random UUIDs in both tables
fill()
{
    sql <<SQL
WITH id AS (INSERT INTO plain_inbox
            SELECT m, '$consumer' FROM (SELECT md5(i::text)::uuid FROM generate_series($1, $2) i ORDER BY 1) i(m)
            RETURNING message_id)
INSERT INTO portable.idem_record (written_at, received_at, completed_at, consumer_id, claim_number, message_id)
SELECT t, t, t, 1, 1, message_id FROM id, (VALUES (now() - interval '1 s')) earlier(t);
VACUUM ANALYZE;
SQL
}

# transactions KIND STATEMENTS: a transaction per line, with a fresh argument for ID.
# Calls of pg_backend_pid() divide the profile, which leaves out the warm-up.
transactions()
{
    local type=text value="md5(random()::text)::uuid" statements line='' n

    case $1 in
        duplicate) value="md5(i::text)::uuid" ;;
        uuid) type=uuid ;;
        position) type=bigint value="$positions + i" ;;
    esac
    IFS=';' read -ra statements <<<"${2//ID/\$1}"
    echo "DEALLOCATE ALL"
    for n in "${!statements[@]}"; do
        echo "PREPARE s$n($type) AS ${statements[n]}"
        line+="EXECUTE s$n('&');"
    done
    sql -c "SELECT $value FROM generate_series(1, $many) i" |
        sed -e "s/.*/$line/" -e "${few}a SELECT pg_backend_pid()"
    echo "SELECT pg_backend_pid()"
}

# count_instructions: a row per call, less the same number of statements that do nothing.
count_instructions()
{
    local call kind portable plain part=0 counts

    echo "SET ROLE app" >"$work/input"
    for call in "${calls[@]}"; do
        IFS='|' read -r _ kind portable plain <<<"$call"
        transactions "$kind" "$portable"
        transactions "$kind" "SELECT ID$([[ $portable != *';'* ]] || echo '; SELECT true')"
        transactions "$kind" "$plain"
        transactions "$kind" "SELECT ID WHERE ID IS NULL"
    done >>"$work/input"
    stop_own
    valgrind --tool=callgrind --callgrind-out-file="$work/callgrind" --dump-before=pg_backend_pid \
        postgres --single -D "$data" -c shared_buffers=64MB postgres <"$work/input" >/dev/null 2>"$work/errors"
    if grep -E 'ERROR|FATAL' "$work/errors" >&2; then
        return 1
    fi
    start_own
    positions=$((positions + many))
    for call in "${calls[@]}"; do
        counts=()
        while [ ${#counts[@]} -lt 4 ]; do
            part=$((part + 2))
            counts+=("$(sed -n 's/^summary: //p' "$work/callgrind.$part")")
        done
        ours=$(((counts[0] - counts[1]) / (many - few)))
        theirs=$(((counts[2] - counts[3]) / (many - few)))
        echo "| ${call%%|*} | $(calc "$ours / 1000" %.1f) | $(calc "$theirs / 1000" %.1f) |" \
            "$(calc "$ours / $theirs" %.2f) |"
    done
}

cat <<'TEXT'
## The portable edition

These are the thousands of instructions that a claim and its `idem_complete()` add, with random UUIDs as text. A stream position is
compared with an UPDATE of an offsets table.
TEXT
filled=0 positions=0
for size in $sizes; do
    fill $((filled + 1)) "$size"
    filled=$size
    cat <<TEXT

| Claim, with $size records | Portable edition | Plain table | Ratio |
|---|--:|--:|--:|
TEXT
    count_instructions
done
echo
echo "Command: \`make bench BENCH=portable\`."
