#!/bin/bash
# Records of consumers that are kept longer than the ring's retention: what
# moving them costs, beside a long transaction too, and the WAL of their life.

set -eu
. "$(dirname "$0")/lib.sh"

rows=${ROWS:-200000}

# fill: a generation of records that outlive it, due to be emptied
fill()
{
    sql -c "DROP EXTENSION idem_inbox" -c "CREATE EXTENSION idem_inbox" \
        -c "SELECT idem_register('ledger', retention => '10 years')" \
        -c "SELECT idem_maintain()" -c CHECKPOINT >/dev/null
    claim=$(wal_of sql -c "SELECT count(*) FROM idem_claim_many(ARRAY(SELECT md5(i::text)::uuid::text FROM generate_series(1, $rows) i), 'ledger')")
    for step in opened sealed; do
        sql -c "UPDATE idem_ring SET current_age = '1 year'" -c "SELECT idem_maintain()" >/dev/null
    done
    sql -c "UPDATE idem_ring SET previous_age = '1 year'" -c "$1" >/dev/null
}

# move: all of them; prints milliseconds of all steps and of the longest one
move()
{
    psql -XqAt -v ON_ERROR_STOP=1 <<SQL
CREATE TEMP TABLE step (did text, ms float8);
CREATE PROCEDURE pg_temp.move() LANGUAGE plpgsql AS \$\$
DECLARE
    start timestamptz;
    did text;
BEGIN
    LOOP
        start := clock_timestamp();
        did := idem_maintain();
        COMMIT;
        INSERT INTO step VALUES (did, 1000 * extract(epoch FROM clock_timestamp() - start));
        EXIT WHEN did <> 'moved' AND EXISTS (SELECT FROM step WHERE step.did = 'moved');
    END LOOP;
END \$\$;
CALL pg_temp.move();
SELECT sum(ms), max(ms) FROM step WHERE did = 'moved';
SQL
}

# move_noting: the same, into a file
move_noting()
{
    move >"$work/moved"
}

# expire: delete all of them, past their time
expire()
{
    sql -c "UPDATE idem_ring SET kept_block = 0, current_age = '0', previous_sealed = false" >/dev/null
    until [ "$(sql -c "SELECT idem_maintain()")" = nothing ]; do
        :
    done
}

# hold: a snapshot from before the move; release ends it
hold()
{
    mkfifo "$work/held"
    psql -Xq -f "$work/held" >/dev/null &
    exec 9>"$work/held"
    echo "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class;" >&9
    until [ "$(sql -c "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction'")" = 1 ]; do
        :
    done
}
release()
{
    exec 9>&-
    rm "$work/held"
    until [ "$(sql -c "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction'")" = 0 ]; do
        :
    done
}

# renewed: the WAL of duplicates that renew their sealed records, and of the next
# ones, in batches of 1,000
renewed()
{
    local batches="SELECT count(*) FROM (SELECT array_agg(md5(i::text)::uuid::text) ids FROM generate_series(1, $rows) i GROUP BY i / 1000) b,
                   LATERAL idem_claim_many(ids, 'export')"

    sql -c "DROP EXTENSION idem_inbox" -c "CREATE EXTENSION idem_inbox" \
        -c "SELECT idem_register('export', renew => true)" -c "SELECT idem_maintain()" -c "$batches" -c CHECKPOINT >/dev/null
    for step in opened sealed; do
        sql -c "UPDATE idem_ring SET current_age = '1 year'" -c "SELECT idem_maintain()" >/dev/null
    done
    first=$(wal_of sql -c "$batches")
    next=$(wal_of sql -c "$batches")
}

rounds=${ROUNDS:-3}
renewed
for i in $(seq "$rounds"); do
    fill "SELECT 1"
    wal=$(wal_of move_noting)
    IFS='|' read -r alone alone_step <"$work/moved"
    sql -c "UPDATE idem_kept SET received_at = '-1000 years'::interval + received_at" -c "VACUUM idem_kept" -c CHECKPOINT >/dev/null
    deletion=$(wal_of expire)
    vacuum=$(wal_of sql -c "VACUUM idem_kept")
    fill CHECKPOINT
    wal_pages=$(wal_of move)
    fill "SELECT 1"
    hold
    IFS='|' read -r held held_step <<<"$(move)"
    release
    echo "$alone" >>"$work/alone"; echo "$alone_step" >>"$work/alone_step"
    echo "$held" >>"$work/held_ms"; echo "$held_step" >>"$work/held_step"
    calc "$held / $alone" >>"$work/ratios"; echo >>"$work/ratios"
done
alone=$(median <"$work/alone") held=$(median <"$work/held_ms")
ratio=$(median <"$work/ratios")
claim=$(calc "$claim / $rows") wal=$(calc "$wal / $rows")
deletion=$(calc "$deletion / $rows") vacuum=$(calc "$vacuum / $rows")
wal_pages=$(calc "$wal_pages / $rows")

cat <<EOF
## Records that outlive their generation

$rows records (UUIDv4) of a consumer that keeps them longer than the ring's
retention, moved in steps of 1,000; median of $rounds rounds.

| | per record | longest step | ratio |
|---|---|---|---|
| alone | $(calc "1000 * $alone / $rows" %.1f) µs | $(median <"$work/alone_step" | xargs printf %.1f) ms | |
| with a snapshot from before the move | $(calc "1000 * $held / $rows" %.1f) µs | $(median <"$work/held_step" | xargs printf %.1f) ms | $(calc "$ratio" %.2f) |

They move once, and are deleted when they expire:

| | WAL per record | ratio to the claim |
|---|---|---|
| the claim | $(calc "$claim" %.0f) bytes | |
| the move | $(calc "$wal" %.0f) bytes | $(calc "$wal / $claim" %.1f) times |
| the deletion | $(calc "$deletion" %.0f) bytes | $(calc "$deletion / $claim" %.1f) times |
| and VACUUM | $(calc "$vacuum" %.0f) bytes | $(calc "$vacuum / $claim" %.1f) times |
| all after the claim | $(calc "$wal + $deletion + $vacuum" %.0f) bytes | $(calc "($wal + $deletion + $vacuum) / $claim" %.1f) times |
| moved in each of a year's 26 rotations instead | $(calc "26 * $wal" %.0f) bytes | $(calc "26 * $wal / $claim" %.0f) times |
| the move after a checkpoint, which logs full-page images | $(calc "$wal_pages" %.0f) bytes | $(calc "$wal_pages / $claim" %.1f) times |

If a consumer renews retention, a duplicate moves its record out of the sealed
generation: $(calc "$first / $rows" %.0f) bytes of WAL, once per rotation; the next duplicates
$(calc "$next / $rows" %.0f), from page pruning.

Command: \`make bench BENCH=survivors\`.
EOF
