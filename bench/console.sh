#!/bin/bash
# How long each page of the console takes with many dead letters, and whether it reads a body.
#
# Packages: python3-flask python3-waitress python3-psycopg curl=curl

set -eu -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/lib.sh
. "$top/bench/lib.sh"
. "$top/test/support/clients.sh"

letters=${MESSAGES:-100000}
rounds=${ROUNDS:-5}
pages=(
    "overview|/"
    "causes, during a drain|/causes"
    "one cause|/cause?consumer=billing&entry=letter&cause=no+customer+*&action=replay"
    "search by id|/find?id=order-300"
    "message|/message?consumer=billing&id=order-300"
)

# Every hundredth body is large.  It is stored out of line, where reading it is counted.
fill()
{
    sql >/dev/null <<SQL
SET search_path = inbox;
SELECT idem_grant('console', 'operator'), idem_register('billing', owner => 'console');
DO \$\$
DECLARE
	errors text[] := '{"no customer %s", "timeout after %s ms", "no price for \\"book %s\\""}';
	large text := (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n);
BEGIN
	FOR n IN 1 .. $letters LOOP
		PERFORM idem_fail('order-' || n, 'billing', format(errors[n % 3 + 1], n),
						  CASE n % 100 WHEN 0 THEN large ELSE left(large, 500) END::bytea,
						  '{"type": "OrderPlaced"}', retry => n % 2 = 0);
		IF n % 500 = 0 THEN
			COMMIT;
		END IF;
	END LOOP;
END \$\$;
SELECT idem_settle_cause('billing', 'letter', 'timeout after * ms', 'replay');
VACUUM ANALYZE;
SQL
}

# fetch URL: prints the milliseconds that it took.
fetch()
{
    local seconds

    seconds=$(curl --silent --show-error --fail --noproxy '*' --output /dev/null \
        --cookie "$work/cookies" --cookie-jar "$work/cookies" --write-out '%{time_total}' "$1")
    calc "$seconds * 1000" '%.0f\n'
}

# A backend reports what it has read when it exits.
body_blocks_read()
{
    until [ "$(sql -c "SELECT count(*) FROM pg_stat_activity
                       WHERE datname = '$PGDATABASE'")" = 1 ]; do
        sleep 0.05
    done
    sql -c "SELECT toast_blks_read + toast_blks_hit FROM pg_statio_all_tables
            WHERE relname = 'idem_letter'"
}

# measure EDITION PSQL-OPTION...: writes two cells for each page into $work/EDITION.
measure()
{
    local link page before time reads

    sql -c "CREATE DATABASE $1"
    local -x PGDATABASE=$1
    sql -c "CREATE SCHEMA inbox" -c "SET search_path = inbox" "${@:2}"
    fill

    mkfifo "$work/$1.out"
    /usr/bin/python3 -P -m idem_inbox console user=console >"$work/$1.out" &
    read -r _ _ _ _ link <"$work/$1.out"
    fetch "$link" >/dev/null
    for page in "${pages[@]}"; do
        before=$(body_blocks_read)
        time=$(for _ in $(seq "$rounds"); do fetch "${link%/*}${page#*|}" || exit; done | median)
        reads=yes
        [ "$(body_blocks_read)" != "$before" ] || reads=no
        echo " $time | $reads "
    done >"$work/$1"
    kill $!
    sql -d postgres -c "DROP DATABASE $1"
}

sql -c "CREATE ROLE console LOGIN"
measure extension -c "CREATE EXTENSION idem_inbox"
measure portable -f "$top/portable/idem_inbox.sql"
sql -c "DROP ROLE console"

cat <<TEXT
## The console

Milliseconds for each page with $letters open letters, which have distinct errors and three causes.
Medians of $rounds requests by an operator.

| page | extension | reads a body | portable | reads a body |
|---|--:|---|--:|---|
TEXT
printf '| %s \n' "${pages[@]%%|*}" | paste -d '|' - "$work/extension" "$work/portable" /dev/null
echo
echo "Command: \`make bench BENCH=console\`."
