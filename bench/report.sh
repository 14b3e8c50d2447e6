#!/bin/bash
# report.sh [VARIABLE...]: copies each $results/NAME.md into docs/internals/benchmarks.md,
# between <!-- NAME --> and <!-- end -->, and redraws the chart.  Those of the
# variables that are set become part of the command shown.

set -eu
top=$(cd "$(dirname "$0")/.." && pwd)
document=$top/docs/internals/benchmarks.md

options=
for name; do
    case ${!name:-} in
        '') ;;
        *' '*) options+=" $name=\"${!name}\"" ;;
        *) options+=" $name=${!name}" ;;
    esac
done

cat >"$results/machine.md" <<TEXT
Measured on PostgreSQL $(pg_config --version | cut -d ' ' -f 2) in the C locale, with $(nproc) cores
($(lscpu | sed -n 's/^Model name: *//p' | head -n 1)) shared by clients and server.
TEXT

for file in "$results"/*.md; do
    name=$(basename "$file" .md)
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

[ -e "$results/wal.md" ] || exit 0
mkdir -p "$top/docs/internals/benchmarks"
gnuplot <<PLOT
\$wal <<DATA
$(awk -F ' *[|] *' '$2 !~ /,/ && $3 == "off" { print $2, $4, $5, $6 }' "$results/wal.md" | sed 's/^uuid/UUIDv/')
DATA
set terminal svg size 680,320 font "sans-serif,13" background "white" noenhanced
set output "$top/docs/internals/benchmarks/wal.svg"
set border 3
set tics nomirror
set style fill solid
set boxwidth 0.24
set offsets 0.3, 0.3, graph 0.1, 0
set yrange [0:*]
set ylabel "bytes of WAL per message"
plot \$wal using (\$0 - 0.26):2 with boxes title "idem_inbox" lc rgb "#2a7f62", \
     "" using 0:3:xtic(1) with boxes title "tuned table" lc rgb "#777777", \
     "" using (\$0 + 0.26):4 with boxes title "plain table" lc rgb "#bbbbbb", \
     for [i = 2:4] "" using (\$0 + 0.26 * (i - 3)):i:i with labels offset 0,0.6 notitle
PLOT
