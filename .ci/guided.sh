# shellcheck shell=bash
# Profile-guided optimisation: a program that counts its branches serves the rig's traffic, and the release is compiled
# with the counts. Sourced by ./ci.
: "${cache:?}" "${target:?}"

# Flags are part of every compiled crate, so these builds have a directory of their own.
guided=${TROOP_GUIDED:-$target/guided}

# What these do not reach is compiled for size, not for speed.
training=(
    'proxy --baselines nginx --rounds 1'
    'handshakes --rounds 1'
    'plugins --rounds 1'
    'compression --rounds 1'
    'access-log --rounds 1'
    'writes --samples 200 --writes-each 100'
    'document --consumers 5000'
)

about_rustc() { rustc -vV | sed -n "s/^$1: //p"; }
guided_program() { printf '%s/%s/dist/troop' "$guided" "$(about_rustc host)"; }

# The format of the counts changes with LLVM, so the tool must have the compiler's version.
install_llvm_profdata() {
    local version prefix of_rustup
    version=$(about_rustc 'LLVM version')
    prefix=$cache/llvm_profdata-$version
    of_rustup=$(rustc --print sysroot)/lib/rustlib/$(about_rustc host)/bin/llvm-profdata
    llvm_profdata=$prefix/bin/llvm-profdata
    if [ ! -x "$llvm_profdata" ] && [ ! -x "$of_rustup" ] && command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "llvm-tools=$version" >&2 || true
    fi
    [ ! -x "$llvm_profdata" ] || return 0
    llvm_profdata=$of_rustup
    [ -x "$llvm_profdata" ] || rustup component add llvm-tools >&2 ||
        die "missing: llvm-profdata $version. --plain does without"
}

# With --target, build scripts and macros are compiled once and without the flags. Both builds must have the same cargo
# profile: it is hashed into the names of functions, by which the counts are found.
build_with_flags() { # TOML ARRAY OF FLAGS [ARGUMENTS OF RUSTC FOR THE LINK...]
    CARGO_TARGET_DIR=$guided cargo rustc --locked --profile dist -p troop --bin troop --target "$(about_rustc host)" \
        --config "build.rustflags = $1" -- "${@:2}"
}

# The counters are in place before the link, which therefore need not optimise.
build_counting() { build_with_flags "['-Cprofile-generate=$guided/profiles']" -Clto=thin -Copt-level=1; }

# Prints the file with the counts. Its name changes with its content, so that cargo compiles again.
train() { # RIG PROGRAM
    local subject file counts=$guided/counts
    rm -rf "$guided/profiles" "$counts"
    for subject in "${training[@]}"; do
        # shellcheck disable=SC2086
        TROOP_BIN=$2 "$1" $subject >/dev/null || die "training failed in: rig $subject"
    done
    mkdir "$counts"
    "$llvm_profdata" merge --output "$counts/new" "$guided/profiles" || die "the training left no counts"
    file=$counts/$(sha256sum <"$counts/new" | cut -c1-16).profdata
    mv "$counts/new" "$file"
    printf '%s' "$file"
}

# With counts, "thin" knows which functions to inline across crates, and it links on all cores.
# The functions of the crate `troop`, which starts a node, were counted at another level of optimisation and do not match.
#
# An `await` inside a loop makes the loop irreducible, and LLVM's default estimate of block frequencies can overflow there.
# Every error path of the function then counts as hot, and the inliner grows the function for as long as it finds calls.
# The iterative inference corrects the estimate for functions with such loops.
build_from_counts() { # FILE
    build_with_flags "['-Cprofile-use=$1', '-Cllvm-args=-use-iterative-bfi-inference']" \
        -Clto=thin -Cllvm-args=-no-pgo-warn-mismatch
}

build_guided() {
    local counts revision
    revision=$(source_revision)
    # No two trainings count alike, so a second one would discard what an interrupted build has compiled.
    if [ -z "$revision" ] || ! counts=$(cat "$guided/counts/of-$revision" 2>/dev/null); then
        PATH=$PATH:/usr/sbin
        need_command nginx nginx || die "the training needs nginx"
        install_llvm_profdata
        cargo build --locked --profile dist -p troop-benches --bin rig
        say "building a program that counts its branches"
        build_counting
        counts=$(train "$target/dist/rig" "$(guided_program)")
        echo "$counts" >"$guided/counts/of-$revision"
    fi
    say "building the release with the counts"
    build_from_counts "$counts"
}
