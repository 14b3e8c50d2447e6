#!/bin/bash
# report.sh [VARIABLE...]: copies each $results/NAME.md between <!-- NAME --> and <!-- end -->, in
# docs/internals/benchmarks.md if that has the marker.  Those of the variables that are set
# become part of the command shown.

set -eu
top=$(cd "$(dirname "$0")/.." && pwd)

options=
for name; do
    case ${!name:-} in
        '') ;;
        *' '*) options+=" $name=\"${!name}\"" ;;
        *) options+=" $name=${!name}" ;;
    esac
done

# The line names the machine of the default set's timings.  Counts of bytes do not depend on it.
[ ! -e "$results/transaction.md" ] || cat >"$results/machine.md" <<TEXT
Measured on PostgreSQL $(pg_config --version | cut -d ' ' -f 2) in the C locale, with $(nproc) cores
($(lscpu | sed -n 's/^Model name: *//p' | head -n 1)) shared by clients and server.
TEXT

document=$top/docs/internals/benchmarks.md
for file in "$results"/*.md; do
    name=$(basename "$file" .md)
    if ! grep -qx "<!-- $name -->" "$document"; then
        echo "the page has no marker for $name, so it was only printed" >&2
        continue
    fi
    {
        sed "/^<!-- $name -->\$/q" "$document"
        sed "s/make bench BENCH=$name/&$options/" "$file"
        sed "1,/^<!-- $name -->\$/d" "$document" | sed -n '/^<!-- end -->$/,$p'
    } >"$results/document"
    cp "$results/document" "$document"
done
