#!/bin/bash
# Durable throughput of the extension's two calls, compared with both forms of the daily partitions of
# daily.sql.  KINDS chooses the ids.  The server has stock settings, and rounds.sh
# describes the rounds.  At each simulated midnight, the partitions pay for a VACUUM and their rotation.

: "${ROWS:=1000000}" "${ROUNDS:=17}"
# shellcheck source=bench/rounds.sh
. "$(dirname "$0")/rounds.sh"

declare -A new_ids=([uuid4]=$new_id [uuid7]="uuid7_now(:m)")

# shellcheck disable=SC2119
own_server
start_own
create_work
# These ids follow those of uuid7_of() in inbox.sql, whatever the date is.
sql <<SQL
CREATE FUNCTION uuid7_now(noise bigint) RETURNS uuid LANGUAGE sql RETURN encode(
    int8send(((date_part('epoch', clock_timestamp()) - $(date +%s) + 1800000000) * 1000)::bigint << 16 | 28672) ||
    int8send(hashint8extended(noise, 2)), 'hex')::uuid;
SQL
restart_with_stock_settings

# round_today SYSTEM KIND: a round on the day that the partitions have reached
round_today()
{
    now=$(sql -c "SELECT quote_literal(day_of($rows + expired + 1)) FROM progress")
    round "$@"
}

# row probed|dated KIND CELLS: the extension's ratio to that form
row()
{
    local ratio

    baseline=$1
    run_rounds round_today inbox "$2"
    ratio=$(ratio_to_baseline inbox)
    echo "| $kind | $3 | $ratio |"
}

cat <<TEXT
### Throughput against partitions

This runs [the two calls](#throughput) with $rows records, in $(describe_rounds), on
$(nproc) cores (\`$(lscpu | sed -n 's/^Model name: *//p' | head -n 1)\`). Days of messages arrive between two checkpoints, which favors the partitions.

| Ids | Partitions | Their round trips | The extension's round trips | Extension, ratio |
|---|---|---|---|---|
TEXT
for kind in ${KINDS:-uuid4 uuid7}; do
    new_id=${new_ids[$kind]}
    fill "$rows" "$kind" inbox
    sql -v rows="$rows" -f "$here/daily.sql" \
        -c "INSERT INTO daily_inbox SELECT id(i), day_of(i), 1 FROM generate_series(1, $rows) i" \
        -c "VACUUM ANALYZE daily_inbox" -c "UPDATE progress SET expired = 0" -c CHECKPOINT
    row probed claim "lock and probe | 4 | 5"
    row dated claim "day from the message | 4 | 5"
    row dated checked "day from the message | 5, to notice a swallowed error | 5"
    row dated with_commit "day from the message | 4 | 4, with \`idem_complete()\` and COMMIT in one"
    row dated piped "day from the message | 1, as a pipeline | 1, as a pipeline"
done
cat <<TEXT

Command: \`make bench BENCH=partitions_throughput\`.
TEXT
