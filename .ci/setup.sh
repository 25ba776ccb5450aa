# shellcheck shell=bash
# What a build needs: packages, the toolchain, RocksDB and jemalloc, and tools from crates.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

# Seeds come from the kernel. Gathering them from CPU jitter takes a tenth of a second in every process.
crate_options=(PCRE2_SYS_STATIC=1 AWS_LC_SYS_NO_JITTER_ENTROPY=1)

have_cxx() { command -v c++ >/dev/null || command -v g++ >/dev/null; }

# bindgen needs the library and the compiler headers that come with it. libclang-cpp is another library.
have_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] && return
    [ -n "$(find /usr/lib* \( -name 'libclang.so*' -o -name 'libclang-[0-9]*.so*' \) -print -quit 2>/dev/null)" ] &&
        [ -n "$(find /usr/lib* -path '*/clang/*/include/stdbool.h' -print -quit 2>/dev/null)" ]
}

install_packages() {
    local missing=()
    have_cxx || missing+=(g++)
    have_libclang || missing+=(libclang-dev)
    command -v make >/dev/null || missing+=(make)
    install_missing "${missing[@]}"
}

install_missing() { # PACKAGE...
    local missing=("$@")
    [ $# -eq 0 ] && return
    local install="apt-get update && apt-get install -y --no-install-recommends ${missing[*]}"
    if [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
        say "installing ${missing[*]}"
        DEBIAN_FRONTEND=noninteractive bash -c "$install" >&2
    else
        die "missing: ${missing[*]}. As root: $install"
    fi
}

# In a subshell, so that its trap also runs if somebody interrupts the installation.
install_from_debian() (
    [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null || exit
    say "installing $*"
    # Keeps packages such as redis-server from starting a service.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e "$policy" ]; then
        trap 'rm -f "$policy"' EXIT
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod +x "$policy"
    fi
    export DEBIAN_FRONTEND=noninteractive
    install=(apt-get install -y -qq --no-install-recommends "$@")
    # A run installs packages a dozen times, so the lists are fetched only if they are missing or outdated.
    "${install[@]}" >&2 2>/dev/null || { apt-get update -qq && "${install[@]}"; } >&2
)

install_toolchain() {
    command -v cargo >/dev/null || PATH=$HOME/.cargo/bin:$PATH
    command -v cargo >/dev/null || die "cargo is missing; install Rust with https://rustup.rs"
    # rustup fetches the toolchain of rust-toolchain.toml by itself, unless told not to.
    cargo --version >/dev/null 2>&1 || rustup toolchain install >&2
}

# The version of a crate in the lock file.
version_of() { # CRATE
    local version
    version=$(awk -v name="\"$1\"" '$1 == "name" { found = $3 == name } found && $1 == "version" { gsub(/"/, "", $3); print $3; exit }' Cargo.lock)
    [ -n "$version" ] || die "Cargo.lock names no $1"
    printf '%s' "$version"
}

# The commit, with a digest of uncommitted changes if there are any. Empty outside of a clone.
source_revision() {
    [ -e .git ] || return 0
    git describe --always --abbrev=40 --exclude '*' --dirty="-$(git diff HEAD | sha256sum | cut -c1-8)"
}

# The best RocksDB that is there, or else the one to compile. An optimised one serves debug builds too. node/build.rs knows
# the other by its name. Packages take none but that from the crate's source.
rocksdb_dir() { # [--debug|--package]
    local directory
    directory=$cache/rocksdb-$(version_of librocksdb-sys)
    if [ "${1:-}" = --package ] || [ -f "$directory/librocksdb.a" ]; then
        :
    elif [ -f "$directory-conda/librocksdb.a" ]; then
        directory+=-conda
    elif [ "${1:-}" = --debug ]; then
        directory+=-unoptimised
    fi
    printf '%s' "$directory"
}

fetch_rocksdb() {
    local conda
    conda=$(command -v micromamba || command -v conda) || return
    say "fetching RocksDB from conda-forge"
    raft-store/fetch-rocksdb.sh "$(rocksdb_dir --package)-conda/librocksdb.a" "$conda"
}

provide_rocksdb() { # [--debug|--package]
    [ "${1:-}" = --package ] || ! fetch_rocksdb || return 0
    say "compiling RocksDB once into $cache; micromamba or conda on the PATH would save that, except for packages"
    raft-store/build-rocksdb.sh "$(rocksdb_dir "$@")/librocksdb.a" "$@" | show_progress compiled >&2 ||
        build_rocksdb_by_cargo "$(rocksdb_dir --package)/librocksdb.a"
}

has_rocksdb() { [ -n "${ROCKSDB_LIB_DIR:-}" ] || [ -f "$(rocksdb_dir "$@")/librocksdb.a" ]; }

jemalloc_archive() { printf '%s/jemalloc-unprefixed-%s/libjemalloc_pic.a' "$cache" "$(version_of tikv-jemalloc-sys)"; }

# Is set by `setup_for_trial`.
skips_jemalloc=false

lacks_jemalloc() { ! $skips_jemalloc && [ ! -f "$(jemalloc_archive)" ]; }

# Other processes may want the same archives at the same time: one makes them, the others wait.
build_archives() { # [--debug|--package]
    has_rocksdb "$@" && ! lacks_jemalloc && return
    mkdir -p "$cache"
    exec 9>"$cache/lock"
    flock 9
    # Beside each other: configuring jemalloc keeps one core half busy for most of its time.
    local building=
    if lacks_jemalloc; then
        say "compiling jemalloc once into $cache"
        node/build-jemalloc.sh "$(jemalloc_archive)" >&2 &
        building=$!
    fi
    has_rocksdb "$@" || provide_rocksdb "$@"
    [ -z "$building" ] || wait "$building" || say "jemalloc failed; cargo will compile it, for each profile"
    exec 9>&-
}

# The crate's own build script: slower, and at home on more systems.
build_rocksdb_by_cargo() { # ARCHIVE
    local work=$cache/rocksdb-build built
    say "that failed; compiling RocksDB as its crate does: about 25 minutes on two cores"
    # While cargo is told of an archive, the crate compiles none.
    rm -f .cargo/config.toml
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_TARGET_DIR="$work" CARGO_PROFILE_RELEASE_DEBUG=false \
        cargo build --locked --release -p librocksdb-sys >&2
    built=$(find "$work/release/build" -path '*/out/librocksdb.a' -print -quit)
    [ -n "$built" ] || die "the build left no librocksdb.a below $work"
    mkdir -p "$(dirname "$1")"
    cp "$built" "$1.new"
    mv "$1.new" "$1"
    rm -rf "$work"
}

# With a compiler that is newer than the system's, the program would need that compiler's C++ library, which the image and other
# machines lack. The linker searches RocksDB's directory first, and so takes a static library from there. The archive from
# conda-forge contains its own, and a packager who names a RocksDB wants the system's.
link_cxx_statically() {
    local directory library
    directory=$(rocksdb_dir --debug)
    [[ -z ${ROCKSDB_LIB_DIR:-} && $directory != *-conda && ! -f $directory/libstdc++.a ]] || return 0
    library=$("${CXX:-c++}" -print-file-name=libstdc++.a)
    if [ ! -f "$library" ]; then
        say "warning: the compiler has no libstdc++.a, so troop will need its shared C++ library wherever it runs"
        return
    fi
    cp "$library" "$directory/libstdc++.$$"
    mv "$directory/libstdc++.$$" "$directory/libstdc++.a"
}

# Editors and plain cargo commands read it. It names places outside of the tree, so git does not know it.
configure_cargo() {
    local jemalloc
    jemalloc=$(jemalloc_archive)
    if $skips_jemalloc && [ ! -f "$jemalloc" ]; then
        # An empty archive keeps the crate from compiling its own. node/build.rs knows it by its folder.
        jemalloc=$cache/no-jemalloc/libjemalloc_pic.a
        [ -f "$jemalloc" ] || { mkdir -p "${jemalloc%/*}" && echo '!<arch>' >"$jemalloc"; }
    fi
    mkdir -p .cargo
    {
        echo '# Written by ./ci setup.'
        echo '[env]'
        printf 'ROCKSDB_LIB_DIR = "%s"\n' "${ROCKSDB_LIB_DIR:-$(rocksdb_dir --debug)}"
        # The library that a packager names is a shared one, unless ROCKSDB_STATIC is set too.
        [ -n "${ROCKSDB_LIB_DIR:-}" ] && [ -z "${ROCKSDB_STATIC:-}" ] || echo 'ROCKSDB_STATIC = "1"'
        printf '%s\n' "${crate_options[@]}" | sed 's/=\(.*\)/ = "\1"/'
        [ ! -f "$jemalloc" ] || printf 'JEMALLOC_OVERRIDE = "%s"\n' "$jemalloc"
    } >".cargo/config.$$"
    mv ".cargo/config.$$" .cargo/config.toml
}

# With --debug it prepares only debug builds, which is quicker.
setup() { # [--debug|--package]
    [[ $* =~ ^(--debug|--package|)$ ]] || die "setup: $* is not --debug or --package"
    next_stage 'preparing packages and libraries'
    install_packages
    install_toolchain
    build_archives "$@"
    link_cxx_statically
    configure_cargo
}

# For the demo and the quick tier, which somebody who tries troop runs first. They do without jemalloc until it is there.
setup_for_trial() {
    skips_jemalloc=true setup --debug
    export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/.ci/first-build.sh}
}

# Cargo compiles a crate anew for each set of features that it is asked for. The package troop has no examples, but asking
# for them adds the features of its dev-dependencies. So this build and the tests share every crate.
build_troop() { # [ARGUMENTS OF CARGO BUILD]
    cargo build --locked --package troop --bin troop --examples "$@"
}

install_venv() { # DIRECTORY ARGUMENTS OF PIP INSTALL...
    python3 -c 'import ensurepip, venv' 2>/dev/null || need_packages python3-venv || return
    rm -rf "$1"
    python3 -m venv "$1" && "$1/bin/pip" install --quiet --disable-pip-version-check "${@:2}" >&2
}

# Few commands need these tools, so they are installed on first use and not by `setup`.
install_tool() { # NAME VERSION
    "$cache/tools/bin/$1" --version 2>/dev/null | grep -qF "$2" && return
    say "installing $1 $2 into $cache/tools; this takes some minutes"
    # They run for seconds, so the time to compile them counts most.
    CARGO_TARGET_DIR=$cache/tools/target CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
        cargo install --quiet --locked --root "$cache/tools" "$1@$2" >&2 || return
    rm -rf "$cache/tools/target"
}
