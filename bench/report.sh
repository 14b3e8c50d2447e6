#!/bin/bash
# report.sh [VARIABLE...]: copies each $results/NAME.md between <!-- NAME --> and <!-- end -->, in
# docs/internals/benchmarks.md if that has the marker, and otherwise in bench/README.md.  Those of the variables that are set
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

for file in "$results"/*.md; do
    name=$(basename "$file" .md)
    document=$top/docs/internals/benchmarks.md
    grep -qx "<!-- $name -->" "$document" || document=$top/bench/README.md
    if ! grep -qx "<!-- $name -->" "$document"; then
        printf '\n<!-- %s -->\n<!-- end -->\n' "$name" >>"$document"
    fi
    {
        sed "/^<!-- $name -->\$/q" "$document"
        sed "s/make bench BENCH=$name/&$options/" "$file"
        sed "1,/^<!-- $name -->\$/d" "$document" | sed -n '/^<!-- end -->$/,$p'
    } >"$results/document"
    cp "$results/document" "$document"
done
