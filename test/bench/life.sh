#!/bin/bash
# WAL over a record's whole life, beside the inbox
# written by hand with its DELETE and VACUUM.

set -eu
. "$(dirname "$0")/lib.sh"

rows=${ROWS:-300000}

turn()
{
    local step=

    seal
    build_filter
    until [ "$step" = emptied ]; do
        sql -c "UPDATE idem_ring SET current_age = '1 year', previous_age = '1 year'"
        step=$(sql -c "SELECT idem_maintain()")
    done
}
claim_all() { sql -c "SELECT count(*) FROM ids WHERE idem_claim(m, 'inventory.reserve-stock') = 'claimed'" -c "SELECT idem_maintain()"; }
insert_all() { sql -c "DO \$\$ DECLARE id text; BEGIN FOR id IN SELECT m FROM ids LOOP INSERT INTO plain_inbox VALUES (id, 'inventory.reserve-stock') ON CONFLICT DO NOTHING; END LOOP; END \$\$"; }
delete_all() { sql -c "DELETE FROM plain_inbox" -c "VACUUM plain_inbox"; }
nothing() { :; }
checkpoint() { sql -c CHECKPOINT; }

cat <<EOF
## WAL of a bulk load and its expiry

$rows messages are claimed in one transaction and then expired, by rotation or by DELETE and VACUUM.
No checkpoint occurs during the claims, so this understates WAL in production; see \`BENCH=wal\`.

| Ids | Checkpoint before expiry | idem_inbox, per message | Plain table | Ratio |
|---|---|---|---|---|
EOF
for kind in uuid7 uuid4 offsets; do
    sql -c "CREATE TABLE ids AS SELECT $kind(i) AS m FROM generate_series(1, $rows) i"
    for between in nothing checkpoint; do
        empty_ring
        sql -c "TRUNCATE plain_inbox" -c "SELECT idem_maintain()" -c CHECKPOINT >/dev/null
        ours=$(wal_of claim_all)
        plain=$(wal_of insert_all)
        $between >/dev/null
        ours=$(calc "($ours + $(wal_of turn)) / $rows")
        plain=$(calc "($plain + $(wal_of delete_all)) / $rows")
        ratio=$(calc "$ours / $plain")
        printf '| %s | %s | %.0f bytes | %.0f bytes | %.2f |\n' "$kind" \
            "$([ $between = nothing ] && echo no || echo yes)" "$ours" "$plain" "$ratio"
    done
    sql -c "DROP TABLE ids"
done
cat <<EOF

Command: \`make bench BENCH=life\`. Exact figures, one round.
EOF
empty_ring
sql -c "TRUNCATE plain_inbox"
