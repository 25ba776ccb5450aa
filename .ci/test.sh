# shellcheck shell=bash
# The tiers of tests. A run ends with one line: how many passed, failed and did not run.
# Sourced by ./ci.
#
# The quick tier needs no other program. A test that does is marked #[ignore = "needs NAME"], so that cargo never calls
# it "ok" unless it ran, and belongs to the rest: `provide` installs NAME. With CI=true, it is a failure if it cannot.
# So do the tests over real processes that tests/quick-tier.txt does not list, unless arguments select them.
# The tests that tests/release-tier.txt lists are a third tier, which runs before a release and not in CI.
: "${target:?}" "${with_nodes:?}"

# These count what a whole node does during an operation. On a busy machine the node's timers add to that, so the quick tier
# runs them after the other tests.
cost_tests=(
    request_cost::a_request_stays_below_its_ceilings_of_allocations_and_system_calls
    write_cost::a_write_stays_below_its_ceiling_of_allocations
)

run_tests() { # [--all|--rest|--before-release] [ARGUMENTS OF CARGO TEST]
    local tier=quick logs=$target/test-logs notes=() unprovided=0 programs began=$SECONDS
    case ${1:-} in
        --all | --rest | --before-release) tier=${1#--} && shift ;;
        --old-releases) tier=before-release && shift ;;
    esac
    [[ " $* " != *' --changed '* ]] || die "test: --changed must be the first argument, and takes no tier"
    # A later tier does not delete what an earlier one failed with.
    logs+=/$tier
    install_test_tools
    if [[ " $* " =~ \ (--release|-r|--doc|--profile)[\ =] ]]; then
        run_tests_with_cargo "$@"
        return
    fi
    case $tier in quick | before-release) plan_stages 3 ;; *) plan_stages 4 ;; esac
    if [ "$tier" = quick ] && [ $# -eq 0 ]; then setup_for_trial; else setup --debug; fi
    next_stage 'compiling the tests'
    programs=$(list_test_programs "$@") || die "FAILED: the tests do not compile"
    # A test program keeps the listeners of its finished tests, which can be more than the usual 1,024 files.
    [ "$(ulimit -Sn)" -ge 8192 ] || ulimit -Sn 8192 2>/dev/null || ulimit -Sn hard
    rm -rf "$logs"
    mkdir -p "$logs"
    say "built in $((SECONDS - began)) s; the output of the tests is kept in $logs"

    [ "$tier" = before-release ] || run_own_tests "$@"
    if [ "$tier" != quick ]; then
        next_stage 'running the tests that need other programs'
        run_ignored_tests "$@"
    fi
    if [ $# -eq 0 ]; then
        case $tier in
            all | rest) count_as_test 'the sampled fault test' sampled_fault_test ;;
            before-release)
                count_as_test 'the fault test' fault_test
                count_as_test 'the isolation test' isolation_fault_test
                ;;
        esac
        report_times
    fi
    report_tests
}

run_own_tests() { # [ARGUMENTS OF CARGO TEST]
    local selected=$programs
    next_stage 'running the tests that need no other program'
    # Whoever asks for certain tests does not wait for a fault test.
    if [ $# -gt 0 ]; then
        [ "$tier" = rest ] || run_test_programs "$logs" 4 <<<"$programs"
        return
    fi
    if [ "$tier" != all ]; then
        selected=$(select_tests_with_nodes "$tier" "$(grep "$with_nodes" <<<"$programs")")
        [ "$tier" = rest ] || selected+=" ${cost_tests[*]/#/--skip }"$'\n'$(grep -v "$with_nodes" <<<"$programs")
    fi
    run_test_programs "$logs" 4 <<<"$selected"
    if [ "$tier" = quick ]; then
        notes+=("$(($(total filtered) - ${#cost_tests[@]})) more tests start real processes: ./ci test --all")
        RUST_TEST_THREADS=1 run_test_programs "$logs" 1 <<<"$(grep "$with_nodes" <<<"$programs") --exact ${cost_tests[*]}"
    fi
    [ "$tier" = rest ] || count_as_test 'the short fault test' short_fault_test
}

# Other profiles need the optimised RocksDB, and examples in docs are no test programs.
run_tests_with_cargo() { # ARGUMENTS OF CARGO TEST
    local selection=(--workspace) profile=dev
    [ "$tier" = quick ] || die "test: --$tier takes the debug build"
    [[ ! " $* " =~ \ (-p|--package)[\ =] ]] || selection=()
    [[ ! " $* " =~ \ (--release|-r)\  ]] || profile=release
    [[ ! " $* " =~ \ --profile[\ =]([^ ]+) ]] || profile=${BASH_REMATCH[1]}
    if [ "$profile" = dev ]; then setup --debug; else setup; fi
    [[ " $* " == *' --doc '* ]] || cargo build --locked --profile "$profile" --workspace --bin troop --tests
    cargo test --locked "${selection[@]}" "$@"
}

run_ignored_tests() { # [ARGUMENTS OF CARGO TEST]
    local ignored needs need tests count runnable=
    ignored=$(list_ignored_tests <<<"$programs")
    tests=$(select_ignored_tests "$@" <<<"$ignored")
    count=$(($(grep -c . <<<"$ignored" || true) - $(grep -c . <<<"$tests" || true)))
    if [ "$tier" != before-release ] && [ "$count" -gt 0 ]; then
        notes+=("$count more tests run before a release: ./ci test --before-release")
    fi
    ignored=$tests
    mapfile -t needs < <(printf '%s' "$ignored" | cut -f 2 | sort -u)
    for need in "${needs[@]}"; do
        tests=$(grep -F $'\t'"$need"$'\t' <<<"$ignored")
        count=$(wc -l <<<"$tests")
        if timed "providing $need" provide "$need"; then
            runnable+=$tests$'\n'
        else
            notes+=("NOT RUN: $count tests that need $need")
            unprovided=$((unprovided + count))
        fi
    done
    # Browsers, containers and control planes are heavier than nodes, and take no permits.
    awk -F '\t' 'NF { names[$1] = names[$1] " " $3 } END { for (key in names) print key "--ignored --exact" names[key] }' \
        <<<"$runnable" | run_test_programs "$logs" 1
}

# Prints those lines of `list_ignored_tests` that belong to this tier. With --all or --rest, arguments also select tests of
# the tier before a release.
select_ignored_tests() { # [ARGUMENTS OF CARGO TEST]
    awk -F '\t' -v tier="$tier" -v has_arguments=$(($# > 0)) '
        NR == FNR { if (/^[^#]/) listed[$0] = 0; next }
        NF {
            is_listed = 0
            for (entry in listed) {
                if (entry != "needs " $2 && entry != $3 && !(entry ~ /::$/ && index($3, entry) == 1)) continue
                listed[entry]++; is_listed = 1
            }
            if (tier == "before-release") is_selected = is_listed
            else is_selected = has_arguments || !is_listed
            if (is_selected) print
        }
        END {
            for (entry in listed) if (!listed[entry] && !has_arguments) faults = faults "\n  no ignored test matches " entry
            if (faults) { print "ci: FAILED: " ARGV[1] " is outdated:" faults >"/dev/stderr"; exit 1 }
        }' tests/release-tier.txt -
}

count_as_test() { # NAME COMMAND
    [ $(($(total passed) + $(total failed))) -gt 0 ] || die "FAILED: no test ran before $1"
    if timed "$1" "$2"; then
        echo 'test result: ok. 1 passed;' >"$logs/$2.log"
    else
        printf 'test %s ... FAILED\ntest result: FAILED. 1 failed;\n' "$1" >"$logs/$2.log"
    fi
}

report_times() {
    print_stage_times
    print_step_times 'minutes of installations and fault tests, within these stages:'
    [ ! -f "$logs/times" ] || sort -rn "$logs/times" | sed -n 1,10p | print_times 'minutes of the slowest test programs:'
}

report_tests() {
    local passed failed note
    passed=$(total passed) failed=$(total failed)
    if [ "$tier" = quick ] && [ "$(total ignored)" -gt 0 ]; then
        notes+=("$(total ignored) more tests need other programs: ./ci test --all")
    fi
    mapfile -t -O ${#notes[@]} notes < <(all_logs | sed -n 's/^test \(.*\) \.\.\. FAILED$/FAILED: \1/p')
    for note in "${notes[@]}"; do say "$note"; done
    echo "$passed passed, $failed failed, $unprovided skipped, in $((SECONDS - began)) s"
    [ "$failed" -eq 0 ] || exit 1
    [ "$passed" -gt 0 ] || die "FAILED: no test ran"
    [ "${CI:-}" != true ] || [ "$unprovided" -eq 0 ] || die "FAILED: with CI=true every test must run"
}

all_logs() { find "$logs" -name '*.log' -exec cat {} +; }

total() { # passed|failed|ignored|filtered
    all_logs | awk -v word="^$1;?$" '/^test result: / { for (i = 2; i <= NF; i++) if ($i ~ word) sum += $(i - 1) }
        END { print sum + 0 }'
}
