# shellcheck shell=bash
# Runs the tests, and ends with one line: how many passed, failed and did not run.
# Sourced by ./ci.
#
# A test that needs another program is marked #[ignore = "needs NAME"], so that cargo never calls it "ok" unless it
# ran. `provide` installs NAME, and then such tests run too. With CI=true, a test that did not run fails the run.
: "${cache:?}" "${target:?}"

run_tests() { # [ARGUMENTS OF CARGO TEST]
    local passed=0 failed=0 ignored=0 skipped log notes=() runnable=() cargo_arguments=() argument
    install_test_tools
    setup --debug
    # The integration tests start the real program, which `cargo test` alone does not build for them.
    build_programs
    log=$(mktemp)

    run_part "$log" cargo test --locked --workspace --no-fail-fast "$@"
    skipped=$ignored
    provide_for_ignored_tests "$log"
    if [ ${#runnable[@]} -gt 0 ]; then
        for argument in "$@"; do
            [ "$argument" != -- ] || break
            cargo_arguments+=("$argument")
        done
        [ ${#cargo_arguments[@]} -gt 0 ] || cargo_arguments=(--tests)
        run_part "$log" run_ignored_tests "${cargo_arguments[@]}" -- "${runnable[@]}"
        skipped=$((skipped - $(total passed "$log") - $(total failed "$log")))
    fi
    rm -f "$log"
    # Whoever asks for certain tests does not wait for the rest.
    [ $# -gt 0 ] || run_fault_test

    for argument in "${notes[@]}"; do say "$argument"; done
    if [ "${CI:-}" = true ] && [ "$skipped" -gt 0 ]; then
        say "FAILED: with CI=true every test must run"
    fi
    echo "$passed passed, $failed failed, $skipped skipped"
    [ "$failed" -eq 0 ] && { [ "${CI:-}" != true ] || [ "$skipped" -eq 0 ]; }
}

# Adds the results of a cargo command to the totals. Its failure does not end the run.
run_part() { # LOG COMMAND...
    local log=$1 status=0 failures name
    shift
    "$@" | tee "$log" || status=$?
    failures=$(total failed "$log")
    while read -r name; do
        notes+=("FAILED: $name")
    done < <(sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log")
    if [ "$status" -ne 0 ] && [ "$failures" -eq 0 ]; then
        notes+=("FAILED: the tests did not compile, or a test program crashed (exit code $status)")
        failures=1
    fi
    passed=$((passed + $(total passed "$log")))
    ignored=$((ignored + $(total ignored "$log")))
    failed=$((failed + failures))
}

total() { # passed|failed|ignored LOG
    awk -v word="$1;" '/^test result: / { for (i = 2; i <= NF; i++) if ($i == word) sum += $(i - 1) }
        END { print sum + 0 }' "$2"
}

# Fills `runnable` with the ignored tests whose programs are here or could be installed.
provide_for_ignored_tests() { # LOG
    local wanted needs need names
    wanted=$(sed -n 's/^test \([^ ]*\) .*\.\.\. ignored, needs \(.*\)$/\2\t\1/p' "$1")
    [ -n "$wanted" ] || return 0
    mapfile -t needs < <(cut -f 1 <<<"$wanted" | sort -u)
    for need in "${needs[@]}"; do
        mapfile -t names < <(awk -F '\t' -v need="$need" '$1 == need { print $2 }' <<<"$wanted")
        if provide "$need"; then
            runnable+=("${names[@]}")
        else
            notes+=("NOT RUN: ${#names[@]} tests that need $need")
        fi
    done
}

# Most test programs have none of these tests, and are left out of the output.
run_ignored_tests() { # ARGUMENTS OF CARGO TEST -- NAME...
    cargo test --quiet --locked --workspace --no-fail-fast "$@" --ignored --exact --format pretty |
        sed -u -e '/^$/d' -e '/^running 0 tests$/d' -e '/^test result: ok. 0 passed; 0 failed/d'
}

# Each kind of fault once, on a real cluster; root can inject more kinds. The seed is fixed, so that two commits get the
# same faults; long runs try new ones.
run_fault_test() {
    local network=auto
    [ "$(id -u)" -ne 0 ] || { need_command ip iproute2 && need_command mkfs.xfs xfsprogs; } || true
    # Without it, a machine that cannot make network namespaces would pass with the easier half of the faults.
    [ "${CI:-}" != true ] || network=on
    if "$target/debug/troop-jepsen" run --nodes 3 --minutes 2 --seed 27 --network "$network"; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        notes+=("FAILED: the fault test")
    fi
}
