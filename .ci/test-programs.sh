# shellcheck shell=bash
# Builds and runs the test programs. Cargo would run them one after the other, each with one thread for a core, which
# idles while its test waits. nextest would do this too, but a new machine would first have to compile it.
# Sourced by ./ci.
#
# A program is a line of shell words: its package, its directory, its path and its arguments.

# Matches the program of tests/it/, whose tests start real processes.
with_nodes='^troop-tests .*/out/it-'

# Prints the programs that `cargo test` would run with these arguments.
list_test_programs() { # [ARGUMENTS OF CARGO TEST]
    local selection=() packages=() has_targets=false argument previous=
    # shellcheck disable=SC2016
    local print='printf "%q " "$CARGO_PKG_NAME" "$PWD" "$@"; echo'
    for argument in "$@"; do
        case $previous in -p | --package) packages+=("$argument") ;; esac
        case $argument in
            --) break ;;
            --package=*) packages+=("${argument#*=}") ;;
            --lib | --bin* | --test* | --all-targets) has_targets=true ;;
        esac
        previous=$argument
    done
    if [ ${#packages[@]} -eq 0 ]; then
        selection=(--workspace)
        $has_targets || selection+=(--tests)
    else
        $has_targets || mapfile -t selection < <(test_targets_of "${packages[@]}" | sort -u)
        # It has none of these targets, but gives all dependencies the features with which they are already compiled.
        selection+=(--package troop)
    fi
    # Cargo does not know that the tests of these packages start troop.
    if [ ${#packages[@]} -eq 0 ] && ! $has_targets; then
        cargo build --locked --workspace --bin troop --tests || return
    elif [[ ${#packages[@]} -eq 0 || ${packages[*]} =~ troop-(tests|jepsen) ]]; then
        build_troop || return
    fi
    cargo test --quiet --locked --config "target.'cfg(all())'.runner = ['bash', '-c', '$print', '-']" \
        "${selection[@]}" "$@" | sed 's/ --quiet $//'
}

test_targets_of() { # PACKAGE...
    local package directory
    for package in "$@"; do
        directory=$(cargo tree --quiet --locked --depth 0 --edges normal --package "$package" | sed 's/^[^(]*(\(.*\))$/\1/')
        [ ! -f "$directory/src/lib.rs" ] || echo --lib
        [ ! -f "$directory/src/main.rs" ] || echo --bins
        if [ -d "$directory/tests" ] || [ -d "$directory/it" ]; then echo '--test=*'; fi
    done
}

# Runs the programs on standard input, and writes the output of each into a file in LOGS. LOGS/times gets their durations.
run_test_programs() { # LOGS THREADS_FOR_EACH_CORE
    local programs
    local -x RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) * $2))}
    programs=$(cat)
    export -f run_test_program
    sed -e '/^$/d' -e "\\#$with_nodes#d" <<<"$programs" |
        xargs --no-run-if-empty --delimiter '\n' --max-args 1 --max-procs 3 \
            bash -o pipefail -c 'run_test_program "$@"' - "$1" summary
    # These limit their own processes (tests/src/permits.rs), and so have the machine to themselves.
    if programs=$(grep "$with_nodes" <<<"$programs"); then
        run_test_program "$1" progress "$programs" | show_progress '^test .* \.\.\. '
    fi
}

run_test_program() { # LOGS summary|progress PROGRAM
    local words=() log name status=0 began=$SECONDS
    eval "words=($3)"
    # Cargo sets them, and tests of vaults read them.
    local -x CARGO_PKG_NAME=${words[0]} CARGO_MANIFEST_DIR=${words[1]}
    name=${words[2]##*/}
    name="${words[0]} (${name%-*})"
    log=$(mktemp "$1/${words[0]}-XXXX.log")
    if [ "$2" = progress ] || [[ $3 =~ --(no-?capture|show-output|list) ]]; then
        env --chdir "${words[@]:1}" </dev/null 2>&1 | tee "$log" || status=$?
    elif env --chdir "${words[@]:1}" </dev/null >"$log" 2>&1; then
        sed -n "/ 0 passed/d; s/^test result:/$name:/p" "$log"
    else
        status=$?
        grep -v ' \.\.\. ok$' "$log"
    fi
    [[ $3 != *' --ignored '* ]] || name+=', tests that need other programs'
    echo "$((SECONDS - began)) $name" >>"$1/times"
    if [ "$status" -ne 0 ] && ! grep -q '^test result: FAILED' "$log"; then
        printf '\ntest %s, which crashed ... FAILED\ntest result: FAILED. 1 failed;\n' "$name" >>"$log"
    fi
}

# Prints the program over real processes with the names of its tests in this tier. The quick tier also names the ignored
# ones, so that they are counted.
select_tests_with_nodes() { # quick|rest PROGRAM
    local words=() all ignored selected
    eval "words=($2)"
    all=$("${words[@]:2}" --list </dev/null | sed -n 's/: test$//p')
    ignored=$("${words[@]:2}" --list --ignored </dev/null | sed -n 's/: test$//p')
    selected=$(grep -vxFf <(echo "$ignored") <<<"$all" | awk -v tier="$1" '
        NR == FNR { if (/^[^#]/) listed[$0] = 0; next }
        {
            subject = $0; sub(/::.*/, "", subject)
            is_quick = 0
            for (entry in listed) {
                if ($0 != entry && !(entry ~ /::$/ && index($0, entry) == 1)) continue
                listed[entry]++; is_quick = 1
            }
            subjects[subject] += is_quick
            if (is_quick == (tier == "quick")) print
        }
        END {
            for (entry in listed) if (!listed[entry]) faults = faults "\n  there is no test " entry
            for (subject in subjects) if (!subjects[subject]) faults = faults "\n  no test of " subject " is listed"
            if (faults) { print "ci: FAILED: " ARGV[1] " is outdated:" faults >"/dev/stderr"; exit 1 }
        }' tests/quick-tier.txt -) || return
    [ "$1" != quick ] || selected+=$'\n'$ignored
    printf '%s --exact %s\n' "$2" "${selected//$'\n'/ }"
}

# Prints "PROGRAM<tab>NEED<tab>TEST" for each ignored test that the programs on standard input select.
list_ignored_tests() {
    local line words=() names program tests
    while read -r line; do
        eval "words=($line)"
        names=$("${words[@]:2}" --list --ignored </dev/null | sed -n 's/: test$//p') || return
        [ -n "$names" ] || continue
        printf -v program '%q ' "${words[@]:0:3}"
        # Only a run prints the reasons.
        tests=$(xargs "${words[2]}" --exact <<<"$names" |
            sed -n 's/^test \([^ ]*\) .*\.\.\. ignored, needs \(.*\)$/\2\t\1/p')
        [ "$(grep -c . <<<"$tests")" -eq "$(wc -l <<<"$names")" ] ||
            die "FAILED: an ignored test of ${words[0]} does not say what it needs"
        while IFS= read -r line; do printf '%s\t%s\n' "$program" "$line"; done <<<"$tests"
    done
}
