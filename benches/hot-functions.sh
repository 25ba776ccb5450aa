#!/usr/bin/env bash
# Prints node/hot-functions.ld, the linker script that places the functions of a request together.
# Usage: benches/hot-functions.sh RIG PROGRAM, where PROGRAM is the build of `./ci install`.
set -euo pipefail
export LC_ALL=C
requests=2000 counts=$(mktemp -d)
trap 'rm -rf "$counts"' EXIT

# The rig also fails if a count is above its ceiling, which does not matter here.
VALGRIND_OPTS='--demangle=no --compress-strings=no' "$1" --troop "$2" instructions --without-nginx \
    --requests "$requests" --keep "$counts" >&2 || [ -d "$counts/callgrind-troop" ]
nm --print-size --radix=d "$2" >"$counts/symbols"

echo '/* Written by benches/hot-functions.sh. A line that matches nothing does no harm. */'
echo 'SECTIONS { .text.requests : {'
# The hashes of crates in a name change with their versions, and so do the offsets by which a name refers to its earlier parts.
# Both become wildcards, as does the end of a long name. A line that then takes many large functions is left out.
awk -v least="$requests" '
    function stem(name) {
        sub(/[\047.].*/, "", name); gsub(/Cs[0-9A-Za-z]+_/, "Cs*_", name); gsub(/B[0-9A-Za-z]?[0-9A-Za-z]?_/, "B*_", name)
        return length(name) > 200 ? substr(name, 1, 200) "*" : name
    }
    NR == FNR { if ($3 ~ /^[tT]$/) { name = stem($4); instances[name]++; bytes[name] += $2 }; next }
    FNR == 1 { split("", calls) }
    /^cfn=/ { name = stem(substr($0, 5)) }
    /^calls=/ && (calls[name] += substr($1, 7)) >= least && name in bytes && (instances[name] <= 4 || bytes[name] < 4000) {
        print "*(.text." name ")"
    }' "$counts/symbols" "$counts"/callgrind-troop/callgrind.out.*-* | sort -u
echo '} } INSERT BEFORE .text;'
