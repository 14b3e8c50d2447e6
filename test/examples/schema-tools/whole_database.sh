# shellcheck shell=bash disable=SC2154
# Tools that can read or manage every schema, with the settings in the table of frameworks.md.

doctrine() { php "$here/with_doctrine.php" "$@"; }
drizzle() { node "$here/with_node.js" drizzle "$@"; }
kysely() { node "$here/with_node.js" kysely "$@"; }
mikroorm() { node "$here/with_node.js" mikroorm "$@"; }

# install_with TOOL WAY: leaves an inbox with one stored message in a new database.
install_with()
{
    use_new_database "$1_$2"
    inbox_sql "$2" >"$sandbox/inbox.sql"
    expect "the migration runs" "" "$1" migrate "$sandbox/inbox.sql"
    expect "a message is stored" ".*" sql "SELECT inbox.idem_receive('m', 'inventory', 'paid')"
}

# test_setting TOOL WAY SETTING
test_setting()
{
    local objects="SELECT count(*) FROM pg_depend WHERE refobjid = 'inbox'::regnamespace" before

    install_with "$1" "$2"
    before=$(sql "$objects")
    expect "the update runs" "" "$1" update "$3"
    expect "it creates the application's table" 0 sql "SELECT count(*) FROM book"
    expect "the inbox keeps its objects" "$before" sql "$objects"
    expect "and its message" 1 sql "SELECT count(*) FROM inbox.idem_letter"
}

# test_whole_database WAY
test_whole_database()
{
    test_setting doctrine "$1" "$(quoted Doctrine schema_filter)"
    test_setting drizzle "$1" "$(quoted Drizzle schemaFilter)"
    test_setting mikroorm "$1" "$(quoted MikroORM ignoreSchema)"
    install_with kysely "$1"
}

test_dropped_tables()
{
    export PGDATABASE=mikroorm_portable
    mikroorm update &>/dev/null || true
    inbox_sql portable >"$sandbox/inbox.sql"
    expect "without its setting, the tool drops tables, and the installer says so" ".*has lost tables.*" \
        sh -c "psql -Xq -f '$sandbox/inbox.sql' 2>&1 | grep ERROR"
    sql "DROP SCHEMA inbox CASCADE" 2>/dev/null
    expect "dropping the schema makes way for a new inbox" "" psql -Xq -v ON_ERROR_STOP=1 -f "$sandbox/inbox.sql"
}
