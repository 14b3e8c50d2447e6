# shellcheck shell=bash disable=SC2154,SC2034
# Runs a suite that drives programs, with the plugin in suite_plugin.py.  All such suites obey these:
#
#     TESTS="crash relay"       only the tests whose name, file or parameter contains one of these words
#     TESTS="crash and node"    a pytest -k expression
#     TIMEOUT=20                how many seconds to wait for any state

. "$top/test/support/count.sh"

pytest_packages="python3-pytest python3-pytest-xdist python3-psycopg"
sandbox_keep+=" TIMEOUT"

# The programs under test, each as NAME=COMMAND.
commands=()

# A command in front of pytest's.
pytest_prefix=()

# run_pytest DIRECTORY ARGUMENT...: adds the results to the counts.  SUITE_PYTHON replaces Debian's Python.
run_pytest()
{
    local status=0 selection=${TESTS:-} words

    if [[ ! " $selection " =~ \ (and|or|not)\  ]]; then
        read -ra words <<<"$selection"
        selection=${words[*]}
        selection=${selection// / or }
    fi

    COMMANDS=$(printf '%s\n' "${commands[@]}") PYTHONPATH=$top/test/support:$1:${PYTHONPATH:-} \
        timeout --foreground --kill-after=60 "${suite_seconds:-0}" "${pytest_prefix[@]}" \
        "${SUITE_PYTHON:-/usr/bin/python3}" -P -m pytest -p suite_plugin -p no:cacheprovider \
        -q -rN --tb=short --strict-markers -o console_output_style=classic --rootdir "$1" \
        -k "$selection" "${@:2}" |
        tee "$IDEM_SANDBOX/suite.out" || status=$?
    # With 5, no test was selected.  count_end fails if none has run at all.
    [ "$status" -eq 5 ] || count "$IDEM_SANDBOX/suite.out" "$status"
}

# run_suite DIRECTORY [JOBS]: its last line is "N passed, N failed".
run_suite()
{
    local workers=()

    [ "${2:-1}" -eq 1 ] || workers=(-n "$2")
    run_pytest "$1" "${workers[@]}" "$1"
    count_end
}
