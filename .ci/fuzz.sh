# shellcheck shell=bash
# Builds and runs the fuzz targets (tests/fuzz/README.md). All of them run, even if one has a finding.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

fuzz() { # [--seconds N] [TARGET...]
    local seconds=600 seeds=tests/fuzz/corpus program=${FUZZ_BIN:-$target/fuzz/debug/troop-fuzz} name kept failures=()
    if [ "${1:-}" = --seconds ]; then
        [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || die "fuzz: --seconds needs a positive number"
        seconds=$2
        shift 2
    fi
    local all=("$seeds"/*)
    [ $# -gt 0 ] || set -- "${all[@]##*/}"
    for name in "$@"; do
        [[ $name =~ ^[a-z]+$ && -d $seeds/$name ]] || die "fuzz: $name is none of the targets: ${all[*]##*/}"
    done
    [ -n "${FUZZ_BIN:-}" ] || build_fuzz_targets
    for name in "$@"; do
        kept=$cache/fuzz/$name
        mkdir -p "$kept"/{corpus,findings}
        say "fuzzing $name for $seconds s; the log is $kept/log"
        # New inputs go into the first directory. The length is just above the limit for heads in the target `head`.
        if FUZZ_TARGET=$name "$program" -max_total_time="$seconds" -max_len=5000 -timeout=90 \
            -artifact_prefix="$kept/findings/" "$kept/corpus" "$seeds/$name" >"$kept/log" 2>&1; then
            grep -a '^#[0-9]*.DONE' "$kept/log" >&2 || failures+=("$name")
        else
            { grep -a -A 6 'panicked at' "$kept/log" || true; tail -n 12 "$kept/log"; } | cut -c -500 >&2
            failures+=("$name")
        fi
    done
    [ ${#failures[@]} -eq 0 ] || die "FAILED: fuzz: ${failures[*]}"
}

# Not `setup`: the targets need neither RocksDB nor jemalloc.
build_fuzz_targets() {
    install_packages
    install_toolchain
    CARGO_INCREMENTAL=0 RUSTC_WORKSPACE_WRAPPER=$PWD/tests/fuzz/instrument.sh \
        cargo build --locked --package troop-fuzz --target-dir "$target/fuzz" \
        --config profile.dev.package.libfuzzer-sys.opt-level=1
}
