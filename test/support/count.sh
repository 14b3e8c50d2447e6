# Adds up what test programs report, for scripts whose last line is
# "N passed, N failed".

passed=0
failed=0
skipped=0

# count LOG STATUS: adds up what a test program reported, in the format of
# pg_regress up to PostgreSQL 15 or in TAP's.  A program that fails without
# having reported any failure counts as one.
count()
{
    local p f s

    read -r p f s <<<"$(awk '
        { line = tolower($0) }
        /^test .* \.\.\. ok/ { p++ }
        /^test .* \.\.\. FAILED/ { f++ }
        line ~ /^(ok [0-9]|1\.\.0).*# *skip/ { s++; next }
        line ~ /# *todo/ { next }
        /^ok [0-9]/ { p++ }
        /^not ok [0-9]/ { f++ }
        END { print p + 0, f + 0, s + 0 }' "$1")"
    if [ "$2" -ne 0 ] && [ "$f" -eq 0 ]; then
        f=1
    fi
    passed=$((passed + p)) failed=$((failed + f)) skipped=$((skipped + s))
}

# pytest_as_tap: rewrites the summary of "pytest -rfEp" so that count can read it.
pytest_as_tap()
{
    sed -E 's/^PASSED/ok 1 -/; s/^(FAILED|ERROR) /not ok 1 - /'
}

# count_last LOG STATUS: the same of a script that ends as these do.
count_last()
{
    local p f

    read -r p f <<<"$(tail -n 1 "$1" |
        sed -n 's/^\([0-9]*\) passed, \([0-9]*\) failed$/\1 \2/p')"
    if [ "$2" -ne 0 ] && [ "${f:-0}" -eq 0 ]; then
        f=1
    fi
    passed=$((passed + ${p:-0})) failed=$((failed + ${f:-1}))
}

# count_end: the last line, and whether all is well.
count_end()
{
    if [ "$skipped" -gt 0 ]; then
        echo "$skipped skipped"
    fi
    echo "$passed passed, $failed failed"
    [ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
}
