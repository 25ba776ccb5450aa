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
# The hash at the end of a name changes with every build, so a line takes all instances of a generic function. Those with
# many large instances are left out.
awk -v least="$requests" '
    function stem(name) { sub(/\047.*/, "", name); sub(/17h[0-9a-f]+E.*/, "17h*", name); return name }
    NR == FNR { if ($3 ~ /^[tT]$/) { name = stem($4); instances[name]++; bytes[name] += $2 }; next }
    FNR == 1 { split("", calls) }
    /^cfn=/ { name = stem(substr($0, 5)) }
    /^calls=/ && (calls[name] += substr($1, 7)) >= least && name in bytes && (instances[name] <= 4 || bytes[name] < 4000) {
        print "*(.text." name ")"
    }' "$counts/symbols" "$counts"/callgrind-troop/callgrind.out.*-* | sort -u
echo '} } INSERT BEFORE .text;'
