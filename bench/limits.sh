#!/bin/bash
# The throughput that no inbox can exceed, with trivial SELECTs in place of its calls.  The tuned
# table's transaction has four statements, and a claim with its completion has five.
# The server has stock settings, and rounds.sh describes the rounds.

: "${ROWS:=1000000}" "${ROUNDS:=17}" "${SECONDS_EACH:=1}"
# shellcheck source=bench/rounds.sh
. "$(dirname "$0")/rounds.sh"

own_server "shared_buffers = 1GB"
start_own
fill "$rows" uuid4 inbox tuned
create_work
sql -c "ALTER TABLE tuned_inbox SET (autovacuum_enabled = off)"
restart_with_stock_settings
charged[tuned]=$(tuned_vacuum_time)

# ratio SYSTEM: to the tuned table
ratio()
{
    run_rounds round "$1" claim
    ratio_to_baseline "$1"
}

four=$(ratio four_statements)
five=$(ratio five_statements)
extension=$(ratio inbox)

cat <<TEXT
### The limits

A claim and its completion need five statements, and the tuned table needs four. A *limit* is the
throughput with a trivial SELECT in place of each of the inbox's statements. The figures are ratios
to the tuned table, with $rows records, from $(describe_rounds).

| Limit with four statements, ratio | Limit with five statements, ratio | Extension, ratio |
|---|---|---|
| $four | $five | $extension |

Command: \`make bench BENCH=limits\`.
TEXT
