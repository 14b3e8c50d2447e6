# shellcheck shell=bash disable=SC2154
# The recipes of ruby.md and python.md for test databases, taken from the pages.  Each runs in three ways:
#
#     superuser   the extension, as a superuser
#     portable    the portable edition, as the role app
#     template    the extension, as the role app, with the template of frameworks.md

# start_application FRAMEWORK WAY NAME: enters a copy of the application.
start_application()
{
    cp -r "$here/$1_app" "$sandbox/$3"
    cd "$sandbox/$3" || return
    export PGDATABASE=$3 PGUSER=app
    [ "$2" != superuser ] || PGUSER=postgres
    createdb
    inbox_sql "$2" >inbox.sql
    [ "$2" != template ] || psql -Xq -U postgres -v ON_ERROR_STOP=1 -f inbox.sql &>/dev/null
}

expect_no_test_grant()
{
    expect "outside its tests, the role cannot empty the inbox" f \
        sql "SELECT has_function_privilege('inbox.idem_reset()', 'EXECUTE')"
}

# test_rails WAY ruby|sql
test_rails()
{
    local initializer=config/initializers/inbox.rb

    start_application rails "$1" "rails_$1_$2"
    export SCHEMA_FORMAT=$2
    mkdir -p app/models config/initializers db/migrate
    mv inbox.sql db
    example rails-inbox-schema >>$initializer
    example rails-migration >>db/migrate/20240101000000_install_inbox.rb
    example rails-model >>app/models/inbox.rb
    case $1-$2 in
        superuser-ruby | template-ruby) example rails-hide-extension ;;
        portable-sql) example rails-dump-flags ;;
        template-sql) example rails-dump-flags | sed "s/%w.*/$(quoted Rails %w)/" ;;
    esac >>$initializer
    [ "$1" != template ] || echo "  $(quoted Rails template:)" >>config/database.yml

    expect "the migration runs" ".*" bin/rails db:create db:migrate
    expect "the dump is short" "[0-9]{1,2}" sh -c 'cat db/s[ct]* | grep -c .'
    expect "the tests pass" ".*7 runs, .* 0 failures, 0 errors.*" env PARALLEL_WORKERS=1 bin/rails test
    expect "also in parallel" ".*7 runs, .* 0 failures, 0 errors.*" env PARALLEL_WORKERS=2 bin/rails test
    if [ "$1" = template ]; then
        expect_no_test_grant
    else
        expect "db:reset runs" ".*" bin/rails db:reset
        expect "and brings the inbox back" inventory sql "SELECT name FROM inbox.idem_consumer"
        # From Rails 8 on, db:migrate does this on a new database.
        expect "a new database gets the schema" ".*" bin/rails db:drop db:create db:schema:load db:migrate
        expect "and the inbox" inventory sql "SELECT name FROM inbox.idem_consumer"
    fi
}

# test_django WAY
test_django()
{
    local manage=(/usr/bin/python3 -m django)

    start_application django "$1" "django_$1"
    export DJANGO_SETTINGS_MODULE=settings
    mv inbox.sql shop/migrations
    example django-migration >shop/migrations/0001_inbox.py
    expect "the migration runs" ".*" "${manage[@]}" migrate
    expect "and can be reversed" ".*" "${manage[@]}" migrate shop zero
    expect "and repeated" ".*" "${manage[@]}" migrate

    [ "$1" != template ] || quoted Django TEMPLATE >>settings.py
    expect "the tests pass" ".*" "${manage[@]}" test --parallel=1
    expect "also in parallel" ".*" "${manage[@]}" test --parallel=2
    [ "$1" != template ] || expect_no_test_grant
}

prepare_roles()
{
    sql "CREATE ROLE shop; CREATE ROLE app LOGIN CREATEDB"
    { example template; example template-inbox; } | psql -Xq -v ON_ERROR_STOP=1 &>/dev/null
}
