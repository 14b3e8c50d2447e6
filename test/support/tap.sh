# shellcheck shell=bash
# Selects and runs the TAP tests.  CONTRIBUTING.md describes their tags.

# tap_files SUITE: prints the suite's files, the slow ones first so that they
# do not run alone at the end.
tap_files()
{
    local file tags slow='' others=''

    while read -r file tags; do
        [[ $tags =~ ^((slow|host|load)\ *)*$ ]] ||
            die "$file: unknown tag in \"$tags\"; the tags are slow, host and load"
        case $1 in
            quick) [ -z "$tags" ] || continue ;;
            rest) [ -n "$tags" ] || continue ;;
            server) [[ $tags != *host* ]] || continue ;;
            load) [[ $tags == *load* ]] || continue ;;
        esac
        case $tags in
            *slow*) slow+="$file " ;;
            *) others+="$file " ;;
        esac
    done <<<"$(awk 'FNR == 1 { printf "%s%s", (NR > 1 ? "\n" : ""), FILENAME }
        sub(/^# Tags:/, " ") { printf "%s", $0 }' test/extension/t/*.pl)"
    echo "$slow$others"
}

# tap_packages FILE...: prints the packages that these tests need.
tap_packages()
{
    sed -n 's/^# Packages: *//p' "$@"
}

# Prints the directory in which PostgreSQL installs its test programs.
server_test_tools()
{
    echo "$(dirname "$("$PG_CONFIG" --pgxs)")/../test"
}

# Prints the directory of PostgreSQL's Perl modules, or fails.  A server that was
# built without --enable-tap-tests borrows those in PERL5LIB, or another server's.
tap_modules()
{
    local directory IFS=:

    for directory in "$(server_test_tools)/perl" ${PERL5LIB:-} \
        /usr/lib/postgresql/*/lib/pgxs/src/test/perl; do
        if [ -e "$directory/PostgreSQL/Test/Cluster.pm" ]; then
            echo "$directory"
            return
        fi
    done
    return 1
}

# tap_prove DIRECTORY ARGUMENT...: runs prove as "make installcheck" does, but
# with data and logs in DIRECTORY/tmp_check.  It fails after TAP_TIMEOUT seconds,
# unless that is 0, and leaves the hanging test for the sandbox to stop.
tap_prove()
{
    local directory=$1 status=0
    # The default grows with the settings that make tests longer.
    local limit=${TAP_TIMEOUT:-$((5 * (${PG_TEST_TIMEOUT_DEFAULT:-180} +
        ${STRESS_SECONDS:-0} + ${STORM_SECONDS:-0} + 4 * ${CRASH_ROUNDS:-0})))}

    shift
    rm -rf "$directory/tmp_check"
    mkdir -p "$directory/tmp_check"
    TESTDIR=$directory TESTDATADIR=$directory/tmp_check \
        TESTLOGDIR=$directory/tmp_check/log PG_REGRESS=$(server_test_tools)/regress/pg_regress \
        timeout --foreground "$limit" prove -I "$(tap_modules)" -I test/support "$@" || status=$?
    if [ "$status" -eq 124 ]; then
        printf '\nnot ok 1 - prove %s timed out after %s s; see TAP_TIMEOUT\n' "$*" "$limit"
    fi
    return "$status"
}

# tap_prove_in_sandbox FILE: with the sandbox's build, and with clusters that are
# copied from the directory $INITDB_TEMPLATES.
tap_prove_in_sandbox()
{
    INITDB_PROGRAM=$(command -v initdb) PATH=${top:?}/test/support/template:$PATH \
        TEMP_CONFIG=${sandbox:?}/load.conf tap_prove "$sandbox" -v "$1"
}
