# shellcheck shell=bash
# For the benchmarks of a full inbox; see inbox.sql.

set -eu
shopt -s inherit_errexit
# shellcheck source=bench/lib.sh
. "$(dirname "$0")/lib.sh"

consumer=inventory.reserve-stock
fingerprint=false

# fill ROWS KIND SYSTEM...: each system (inbox, portable, tuned or plain) gets the same ids.
fill()
{
    local rows=$1 kind=$2 system fill=70

    [ "$kind" = uuid4 ] || fill=90
    sql -v rows="$rows" -v kind="${kind}_of" -v fingerprint="$fingerprint" -f "$here/inbox.sql"
    for system in "${@:3}"; do
        if [ "$system" = inbox ]; then
            sql -c "CALL fill_inbox($rows)"
        elif [ "$system" = portable ]; then
            # The installation would warn of the extension.
            sql -c "CREATE SCHEMA portable" -c "SET search_path = portable" -c "SET client_min_messages = error" \
                -f "$here/../portable/idem_inbox.sql" -c "RESET search_path" \
                -c "CALL fill_portable($rows)" -c "VACUUM ANALYZE $(table_of portable)"
        else
            sql -c "SET maintenance_work_mem = '1GB'" -c "CALL fill_$system($rows, $fill)" \
                -c "VACUUM ANALYZE ${system}_inbox"
        fi
    done
}

# set_checksums on|off: initdb's default depends on the version.
set_checksums()
{
    local option=--disable

    [ "$(sql -c "SHOW data_checksums")" != "$1" ] || return 0
    [ "$1" = off ] || option=--enable
    stop_own
    pg_checksums -D "$data" --no-sync "$option" >/dev/null
    start_own
}

# claim_in SYSTEM ID TIME: the statement with which a system claims a uuid.
# The systems probed and dated are the two ways to use the partitions of daily.sql.
claim_in()
{
    case $1 in
        inbox) echo "SELECT idem_claim($2, '$consumer')" ;;
        portable) echo "SELECT portable.idem_claim($2, '$consumer')" ;;
        tuned) echo "INSERT INTO tuned_inbox VALUES ($2, $3, 1) ON CONFLICT DO NOTHING" ;;
        plain) echo "INSERT INTO plain_inbox VALUES ($2, '$consumer', $3) ON CONFLICT DO NOTHING" ;;
        probed) echo "SELECT lock_and_probe($2, $3, 1::smallint)" ;;
        dated) echo "INSERT INTO daily_inbox VALUES ($2, $3, 1) ON CONFLICT DO NOTHING" ;;
    esac
}

# message_in SYSTEM ID TIME: the same as a whole transaction, so the extension completes its claim.
message_in()
{
    if [ "$1" = inbox ]; then
        echo "SELECT CASE WHEN idem_claim($2, '$consumer') = 'claimed' THEN idem_complete() END"
    else
        claim_in "$@"
    fi
}

# table_of SYSTEM: of one that keeps its records in a single table
table_of()
{
    if [ "$1" = portable ]; then
        echo portable.idem_record
    else
        echo "$1_inbox"
    fi
}

# bytes_per_record SYSTEM
bytes_per_record()
{
    if [ "$1" = inbox ]; then
        sql -c "SELECT round(sum(bytes) / ((SELECT sum(records) FROM idem_segments) +
                                           (SELECT count(*) FROM idem_record)), 1) FROM idem_generation"
    else
        sql -c "SELECT round(pg_total_relation_size('$(table_of "$1")') / count(*)::numeric)
                FROM $(table_of "$1")"
    fi
}
