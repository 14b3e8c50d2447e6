#!/bin/bash
# What databases cost in which nothing happens: the processor's time that the
# launcher and its workers take.

set -eu
. "$(dirname "$0")/lib.sh"

databases=${DATABASES:-150}
seconds=${SECONDS_EACH:-80}
own_server "idem_inbox.worker = on" "idem_inbox.naptime = 10s"
start_own
sql -d template1 -c "CREATE EXTENSION idem_inbox"
for i in $(seq "$databases"); do
    sql -c "CREATE DATABASE idle_$i"
done

# spent: the server's processor time so far, in ms, of processes that are gone
# or belong to the launcher
spent()
{
    local postmaster launcher

    postmaster=$(head -1 "$data/postmaster.pid")
    launcher=$(sql -c "SELECT pid FROM pg_stat_activity WHERE backend_type = 'idem_inbox launcher'")
    awk '{ ticks += NR == 1 ? $16 + $17 : $14 + $15 } END { print ticks * 10 }' \
        "/proc/$postmaster/stat" "/proc/$launcher/stat"
}

# cost NAME SETTING: a row of the table
cost()
{
    local before

    sql -c "ALTER SYSTEM SET track_counts = $2" -c "SELECT pg_reload_conf()" >/dev/null
    # all have been visited, more than once, and the statistics are there
    sleep 30
    before=$(spent)
    sleep "$seconds"
    printf '| %s | %.0f |\n' "$1" "$(calc "($(spent) - $before) / $seconds")"
}

cat <<EOF
## Idle databases

Processor time of launcher and workers, $databases databases with the extension,
all idle, \`idem_inbox.naptime\` 10 s.

| | ms per second |
|---|---|
EOF
cost "each is visited in each round (\`track_counts = off\`)" off
cost "idle databases are skipped" on
cat <<EOF

Command: \`make bench BENCH=idle\`. One round of $seconds s.
EOF
