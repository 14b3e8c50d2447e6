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

# run_suite DIRECTORY [JOBS]: its last line is "N passed, N failed".
run_suite()
{
    local status=0 selection=${TESTS:-} words workers=()

    if [[ ! " $selection " =~ \ (and|or|not)\  ]]; then
        read -ra words <<<"$selection"
        selection=${words[*]}
        selection=${selection// / or }
    fi
    [ "${2:-1}" -eq 1 ] || workers=(-n "$2")

    COMMANDS=$(printf '%s\n' "${commands[@]}") PYTHONPATH=$top/test/support:$1:${PYTHONPATH:-} \
        timeout --foreground "${suite_seconds:-0}" /usr/bin/python3 -P -m pytest -p suite_plugin -p no:cacheprovider \
        -q -rN --tb=short --strict-markers -o console_output_style=classic --rootdir "$1" \
        "${workers[@]}" -k "$selection" "$1" |
        tee "$IDEM_SANDBOX/suite.out" || status=$?
    count "$IDEM_SANDBOX/suite.out" "$status"
    count_end
}
