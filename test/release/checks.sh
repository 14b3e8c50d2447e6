# shellcheck shell=bash disable=SC2154
# Assertions that print TAP, for the scripts in this folder.  They keep a command's output in $log.

number=0

# check NAME COMMAND...: runs the command in a subshell, which stops at its first error.
check()
{
    local status

    # As a condition, the subshell would ignore "set -e".
    set +e
    (set -e; "${@:2}") >"$log" 2>&1
    status=$?
    set -e
    if [ "$status" -eq 0 ]; then
        echo "ok $((++number)) - $1"
    else
        echo "not ok $((++number)) - $1"
        sed 's/^/# /' "$log"
    fi
}

# same ACTUAL EXPECTED
same()
{
    [ "$1" = "$2" ] || { printf 'got:      %s\nexpected: %s\n' "$1" "$2"; return 1; }
}

# contains TEXT PART
contains()
{
    [[ $1 == *"$2"* ]] || { printf '"%s" is not in:\n%s\n' "$2" "$1"; return 1; }
}

# fails_with MESSAGE COMMAND...
fails_with()
{
    local output

    if output=$("${@:2}" 2>&1); then
        echo "it has succeeded: $output"
        return 1
    fi
    contains "$output" "$1"
}

# clone FROM TO: enters a clone, which has tags of its own and needs none of the user's settings.
clone()
{
    git clone --quiet -c advice.detachedHead=false -c user.name=test -c user.email=test@localhost \
        -c commit.gpgSign=false -c tag.gpgSign=false "$1" "$2"
    cd "$2" || return
}

# stand_in PROGRAM SCRIPT: replaces a program, for the rest of this shell.
stand_in()
{
    local directory

    directory=$(mktemp -d "$WORK/bin.XXXXXX")
    printf '#!/bin/bash\n%s\n' "$2" >"$directory/$1"
    chmod +x "$directory/$1"
    PATH=$directory:$PATH
}
