# shellcheck shell=bash
# Selects and runs the TAP tests.  Each file's header has these lines, of which the last two are optional:
#
#     # Subject: letter outbox     what it tests; some of $tap_subjects
#     # Depth: quick               the least depth that runs it: quick, full or all
#     # Tags: host clock           some of those below
#     # Packages: postgresql-%-cron    Debian packages to install, with % for the major version
#
#     smoke          It takes seconds, and is part of a plain "make check" and "make installcheck".
#     host           It needs more than PostgreSQL and Perl.
#     load           It keeps the server busy with many clients, so it waits for the other files.
#     internals      It depends on the server's internals, so the other major versions get it.
#     pg19           PostgreSQL 19 gets it, beside the subject portable.
#     processes      A server that does not fork gets it.
#     clock          "make check-dates" runs it.
#     crash          "make check-portable" repeats it on that edition.
#     coverage       "make coverage" needs it, despite its depth, its subject or the tag host.
#     no-coverage    It reaches lines by chance, or takes long.
#     no-sanitizer   It measures memory, needs a driver or another preloaded library, or runs no C code.
#     no-valgrind    It needs many races, or would take hours.

# Most are folders of src/ and schema/.
tap_subjects="attempt backup base citus claim consumer examples health history inbox interface legacy letter
    maintenance manual move outbox portable privileges setup stream table tools update watch worker"
tap_tags="smoke host load internals pg19 processes clock crash coverage no-coverage no-sanitizer no-valgrind"

# tap_files DEPTH [WORD...]: prints the files up to that depth.  If there are words, a file needs
# one of them as a subject or tag, and must have none of those that begin with a minus sign.
# The short files follow the long ones, which would otherwise run alone at the end.  Those under load are last.
tap_files()
{
    awk -v depth="$1" -v words="${*:2}" -v subjects="${tap_subjects//$'\n'/}" -v tags="$tap_tags" '
        function fail(text) {
            print text "; see test/support/tap.sh" | "cat >&2"
            failed = 1
        }
        function has(list, word) { return index(" " list " ", " " word " ") }
        function note(known,    i) {
            for (i = 3; i <= NF; i++) {
                if (!has(known, $i))
                    fail(FILENAME ": unknown word \"" $i "\" after " $2)
                labels[FILENAME] = labels[FILENAME] " " $i
            }
        }
        function is_selected(file,    i, is_needed, is_found) {
            for (i in selection)
                if (selection[i] !~ /^-/) {
                    is_needed = 1
                    is_found += has(labels[file], selection[i])
                } else if (has(labels[file], substr(selection[i], 2)))
                    return 0
            return rank[depths[file]] <= rank[depth] && (is_found || !is_needed)
        }
        /^# Subject: / { note(subjects); has_subject[FILENAME] = 1 }
        /^# Depth: / { depths[FILENAME] = $3 }
        /^# Tags: / { note(tags) }
        END {
            rank["quick"] = 1; rank["full"] = 2; rank["all"] = 3
            split(words, selection, " ")
            for (i in selection)
                if (!has(subjects " " tags, substr(selection[i], selection[i] ~ /^-/ ? 2 : 1)))
                    fail("unknown subject or tag \"" selection[i] "\"")
            for (i = 1; i < ARGC; i++) {
                file = ARGV[i]
                if (!(file in has_subject) || !(depths[file] in rank))
                    fail(file ": the header needs \"# Subject:\" and \"# Depth:\"")
                else if (is_selected(file)) {
                    group = has(labels[file], "load") ? 3 : has(labels[file], "smoke") ? 2 : 1
                    files[group] = files[group] file " "
                }
            }
            if (failed)
                exit 1
            print files[1] files[2] files[3]
        }' test/extension/t/*.pl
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
