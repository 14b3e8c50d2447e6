#!/bin/bash
# The code that the pages in docs/sql/ print, compared with the same library on the tuned table.
# SYSTEMS chooses the libraries, ROUNDS the length, and ROWS the records in each inbox.
# pages/measure.py describes the rounds.  Each library has its default settings, apart from
# those that its page advises, which the table gets too: psycopg prepares nothing, and Npgsql does
# not reset its connections.
#
# No maintenance runs, and there are no full-page images, which would fall on the library that
# is measured first.  transaction.sh includes both.
#
# Packages: npm=npm ruby-pg ruby-activerecord
# Npm: typeorm@1.1.4
# DevDependencies: @prisma/.* drizzle-orm knex kysely sequelize
# Python: latest
# Dotnet: bench/pages/build

set -o pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=bench/inbox.sh
. "$top/bench/inbox.sh"
. "$top/test/support/sandbox.sh"
. "$top/test/support/rabbitmq.sh"

rows=${ROWS:-1000000}
rounds=${ROUNDS:-24}

# The name in SYSTEMS, the title, the page, and the names of its examples.  A snippet has no function of its own.
libraries="\
npgsql|Npgsql|csharp|once
psycopg|psycopg|python|psycopg
pg|node-postgres|node|once
asyncio|psycopg, asyncio|python|async
efcore|EF Core|csharp|context
django|Django|python|django
rails|Rails|ruby|rails-model
sqlalchemy|SQLAlchemy|python|sqlalchemy
sqlalchemy-asyncio|SQLAlchemy, asyncio|python|sqlalchemy sqlalchemy-async
prisma|Prisma|node|prisma|snippet
drizzle|Drizzle|node|drizzle|snippet
kysely|Kysely|node|kysely|snippet
knex|Knex|node|knex|snippet
typeorm|TypeORM|node|typeorm|snippet
sequelize|Sequelize|node|sequelize|snippet"
names=$(cut -d '|' -f 1 <<<"$libraries" | xargs)
for name in ${SYSTEMS:-}; do
    [[ " $names " == *" $name "* ]] || die "SYSTEMS must be some of: $names"
done

# example PAGE NAME
example()
{
    "$top/test/support/example" "docs/$1.md" "$2"
}

# install EXAMPLE: runs that migration of production.md, and makes its grant.
install()
{
    example start/production "$1" | sed "/^-- the text/r $top/portable/idem_inbox.sql" |
        sql -c "SET client_min_messages = error" -f - -c "$(example start/production application)" >/dev/null
}

# The fill of inbox.sql creates the extension in the first schema of the path, with a consumer of its own.
create_extension()
{
    sql -c "CREATE SCHEMA inbox"
    PGOPTIONS="-c search_path=inbox" fill "$rows" uuid4 inbox
    install install
}

create_portable()
{
    install install-portable
    sql <<SQL
INSERT INTO inbox.idem_record (written_at, received_at, completed_at, consumer_id, claim_number, message_id)
SELECT t, t, t, 1, 1, gen_random_uuid() FROM generate_series(1, $rows), (VALUES (now() - interval '1 s')) earlier(t);
VACUUM ANALYZE;
SQL
}

create_tuned()
{
    fill "$rows" uuid4 tuned
    sql -c "GRANT SELECT, INSERT ON tuned_inbox TO app"
}

# prepare NAME PAGE EXAMPLE [snippet]: saves the example as the module "printed", and sets program.
prepare()
{
    local block code

    code=$(for block in $3; do example "sql/$2" "$block"; done)
    case $2 in
        csharp)
            program=(dotnet "$IDEM_SANDBOX/dotnet/pages/Consumer.dll")
            [ -e "${program[1]}" ] || die "$1 needs the .NET SDK 10"
            ;;
        python)
            echo "$code" >"$work/printed.py"
            program=("$PYTHON_LATEST" -B "$here/pages/consumer.py")
            ;;
        node)
            [ -z "${4:-}" ] || code="$(sed -n '/^import /p' <<<"$code")
                export async function once(db, id, consumer, work, prisma = db) {
                $(sed '/^import /d' <<<"$code")
                }"
            echo "$code" >"$work/printed.ts"
            env -C "$work" "$IDEM_SANDBOX/node_modules/.bin/tsc" --noCheck --module node16 printed.ts >&2
            program=(node "$here/pages/consumer.js")
            ;;
        ruby)
            echo "$code" >"$work/printed.rb"
            program=(ruby "$here/pages/consumer.rb")
            ;;
    esac
}

# cells NETWORK: the ratios of the library that has just been measured
cells()
{
    local edition kind

    for edition in extension portable; do
        for kind in new duplicate; do
            printf ' %s |' "$(sed -n "s/^$1 $edition $kind //p" "$work/figures" | confidence %.2f)"
        done
    done
}

# round_trips SIDE: of a new message and of a duplicate
round_trips()
{
    sed -n "s/^round-trips $1 //p" "$work/figures"
}

own_server "shared_buffers = 1GB" "listen_addresses = '127.0.0.1'"
PGPORT=$(free_ports 1)
export PGPORT PYTHONPATH=$work:$top/test/support NODE_PATH=$NODE_PATH:$work RUBYLIB=$work
start_own
sql -c "CREATE ROLE app LOGIN"
for side in extension portable tuned; do
    sql -c "CREATE DATABASE $side"
    PGDATABASE=$side "create_$side"
    sql -d $side -c "CREATE TABLE shipment (message text)" \
        -c "GRANT SELECT, INSERT ON shipment TO app"
done
stop_own
sync
echo "fsync = on" >>"$data/postgresql.conf"
start_own
for side in extension portable tuned; do
    sql -d $side -c "CREATE EXTENSION pg_prewarm" -c "SELECT pg_prewarm(oid) FROM pg_class
        WHERE relname ~ '^(tuned_inbox_pkey|idem_record_pkey|idem_history)' AND relkind IN ('r', 'i')" >/dev/null
done

for name in ${SYSTEMS:-$names}; do
    IFS='|' read -r _ title page block snippet < <(grep "^$name|" <<<"$libraries")
    prepare "$name" "$page" "$block" "$snippet"
    "$PYTHON_LATEST" -B "$here/pages/measure.py" "$rounds" "${program[@]}" "$name" >"$work/figures"
    echo "| $title |$(cells loopback)" >>"$work/loopback"
    echo "| $title | $(round_trips extension) | $(round_trips tuned) |$(cells delayed)" >>"$work/delayed"
    echo "$name is done after $SECONDS s" >&2
done

columns="Extension, new | Extension, duplicate | Portable, new | Portable, duplicate"
cat <<TEXT
## The code on the languages' pages

One consumer runs each page's function or snippet as printed, and the work inserts one row with a durable commit. The figures are ratios of its rate to
that of the library's ordinary transaction with the tuned table, so more is better. Each side holds $rows records in memory, and a duplicate is of
a recent message. There is no maintenance, and there are no full-page images. These are $rounds rounds over loopback:

| Library | $columns |
|---|---|---|---|---|
$(cat "$work/loopback")

Here, a proxy delays each answer by 1 ms. The round trips are those of a new message and of a duplicate.

| Library | Round trips | The table's | $columns |
|---|---|---|---|---|---|---|
$(cat "$work/delayed")

Command: \`make bench BENCH=pages\`.
TEXT
