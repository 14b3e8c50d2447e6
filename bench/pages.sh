#!/bin/bash
# The code that the pages in docs/sql/ print, on the three forms of the inbox, compared with the same library
# on the tuned table and on the checked one, which gets SELECT 1 after the work to notice a swallowed error.
# SYSTEMS chooses the libraries, and ROWS the records on each side.  A library gets ROUNDS rounds, or as
# many as fit into SECONDS_EACH.
# pages/measure.py describes the rounds.  Each ratio's own interval goes to standard error.
#
# Each library has its default settings, apart from those of its page's code and advice, which the tables
# get too: bare psycopg prepares nothing, Npgsql does not reset its connections, and EF Core takes no
# savepoint for a save.  Where a page's code joins a statement to BEGIN or COMMIT, so do the tables.
#
# No maintenance runs, and there are no full-page images, which would fall on the library that
# is measured first.  transaction.sh includes both.
#
# Packages: npm=npm ruby-pg ruby-activerecord
# Npm: typeorm@1.1.4 @prisma/orm-postgres@8.1.0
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
rounds=${ROUNDS:-150}
limit=${SECONDS_EACH:-30}
sides="tuned checked extension portable starter"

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
prisma|Prisma 7|node|prisma|snippet
prisma8|Prisma 8|node|prisma8|snippet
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

# install MIGRATION GRANT [FILE]: runs those examples of production.md, with the file in place of the comment.
install()
{
    example start/production "$1" | sed -e "s/inventory/$consumer/" -e "${3:+/^-- the text/r $top/$3}" |
        sql -c "SET client_min_messages = error" -f - -c "$(example start/production "$2")" >/dev/null
}

# The fill of inbox.sql creates the extension in the first schema of the path.
create_extension()
{
    sql -c "CREATE SCHEMA inbox"
    PGOPTIONS="-c search_path=inbox" fill "$rows" uuid4 inbox
    install install application
}

create_tuned()
{
    fill "$rows" uuid4 tuned
    sql -c "GRANT SELECT, INSERT ON tuned_inbox TO app"
}

create_checked()
{
    create_tuned
}

# copy_records TARGET COLUMNS: from the tuned table.  No guard runs, and the indexes grow as they do by claims.
copy_records()
{
    sql -d tuned -c "COPY (SELECT $2 FROM tuned_inbox) TO STDOUT" |
        sql -c "SET session_replication_role = replica" -c "COPY $1 FROM STDIN" -c "VACUUM ANALYZE"
}

create_portable()
{
    install install-portable application portable/idem_inbox.sql
    copy_records "inbox.idem_record (written_at, received_at, completed_at, consumer_id, claim_number, message_id)" \
        "now(), now(), now(), 1, 1, id"
}

create_starter()
{
    install install-starter grant-starter examples/starter/inbox.sql
    copy_records "inbox.processed (consumer, message_id, claimed_at)" "'$consumer', id, clock_timestamp()"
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
                export async function once(db, id, consumer, work, prisma = db, pool = db) {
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

# figure LIBRARY NAME: what measure.py has printed under that name
figure()
{
    sed -n "s|^$2 ||p" "$work/$1.figures"
}

# range NAME FORMAT: the lowest and the highest of the libraries' medians
range()
{
    local library

    for library in ${SYSTEMS:-$names}; do
        figure "$library" "$1" | median
    done | spread "$2" | sed 's/.*(\(.*\)–\(.*\))/\1 to \2/'
}

# add_row LIBRARY TITLE: also notes how far each interval reaches from its median.
add_row()
{
    local ratio interval row="| $2 |"

    for ratio in "new extension/"{tuned,checked} "duplicate extension/tuned" "new "{portable,starter}/tuned; do
        interval=$(figure "$1" "$ratio" | confidence %.2f)
        echo "$1, $ratio: $interval" >&2
        row+=" ${interval%% *} |"
        awk -F '[^0-9.]+' '{ print ($1 - $2 > $3 - $1 ? $1 - $2 : $3 - $1) }' <<<"$interval" >>"$work/margins"
    done
    echo "$row $(figure "$1" "round-trips extension") |" \
        "$(figure "$1" "round-trips tuned"), $(figure "$1" "round-trips checked") |" >>"$work/table"
}

own_server "shared_buffers = 1GB" "listen_addresses = '127.0.0.1'"
PGPORT=$(free_ports 1)
export PGPORT CONSUMER=$consumer PYTHONPATH=$work:$top/test/support NODE_PATH=$NODE_PATH:$work RUBYLIB=$work
start_own
sql -c "CREATE ROLE app LOGIN"
for side in $sides; do
    sql -c "CREATE DATABASE $side"
    PGDATABASE=$side "create_$side"
    sql -d "$side" -c "CREATE TABLE shipment (message text)" \
        -c "GRANT SELECT, INSERT ON shipment TO app"
done
stop_own
sync
echo "fsync = on" >>"$data/postgresql.conf"
start_own
for side in $sides; do
    sql -d "$side" -c "CREATE EXTENSION pg_prewarm" -c "SELECT pg_prewarm(oid) FROM pg_class
        WHERE relname ~ '^(tuned_inbox_pkey|idem_record_pkey|processed_pkey|idem_history)' AND relkind IN ('r', 'i')" >/dev/null
done
echo "the fill is done after $SECONDS s" >&2

for name in ${SYSTEMS:-$names}; do
    IFS='|' read -r _ title page block snippet < <(grep "^$name|" <<<"$libraries")
    prepare "$name" "$page" "$block" "$snippet"
    "$PYTHON_LATEST" -B "$here/pages/measure.py" "$rounds" "$limit" "${program[@]}" "$name" >"$work/$name.figures"
    add_row "$name" "$title"
    echo "$name is done after $SECONDS s, with $(figure "$name" "rate tuned" | wc -l) rounds" >&2
done

cat <<TEXT
## The code on the languages' pages

One consumer runs each page's function or snippet as printed, over loopback, and the work inserts one row with a durable commit.
The figures are ratios of its rate of new messages to that of the same library with the tuned table, so more is better.
The **checked table** is the tuned one with \`SELECT 1\` after the work, which notices a swallowed error as \`idem_complete()\` does.
Where a page's code saves a round trip by joining a statement to BEGIN or COMMIT, so do both tables.

| Library | Extension | Extension, against the checked table | Extension, duplicates | Portable | Starter | Round trips | Round trips of the tuned and checked tables |
|---|---|---|---|---|---|---|---|
$(cat "$work/table")

Depending on the library, the tuned table handles $(range "rate tuned" %.0f) new messages a second. For duplicates, the portable edition has
$(range "duplicate portable/tuned" %.2f) of its rate, and the starter $(range "duplicate starter/tuned" %.2f).
The round trips are those of a new message. The more distant the server is, the closer a figure comes to their ratio.

Each side holds $rows records in memory, and a duplicate is of a recent message. There is no maintenance, and there are no full-page images.
Half of the table's 95% confidence intervals are within ±$(calc "$(median <"$work/margins")" %.2f), and all are within ±$(calc "$(sort -g "$work/margins" | tail -n 1)" %.2f).

Command: \`make bench BENCH=pages\`.
TEXT
