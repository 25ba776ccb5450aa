# shellcheck shell=bash
# Binaries of earlier releases, for the upgrade tests. Each is built once, from the history of this clone, and kept.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

build_releases() { # COMMIT OR ITS FOLDER...
    local release
    export TROOP_RELEASES=${TROOP_RELEASES:-$cache/releases}
    for release in "$@"; do
        release=$(basename "$release")
        [ -x "$TROOP_RELEASES/troop-$release" ] || build_release "$release" || return
    done
}

dev_profile() { sed -n '/^\[profile\.dev\]/,/^\[profile\.release\]/p' Cargo.toml | sed '$d'; }

# A release is built with its own toolchain and crates. It gets this tree's profile and target directory, so that releases
# share the dependencies that they have in common. By their number of codegen units, cargo keeps their own crates apart.
build_release() { # COMMIT
    local source status=0
    git cat-file -e "$1^{commit}" 2>/dev/null || missing "the commit $1" "run git fetch --unshallow" || return
    say "building the release $1 once: some minutes"
    source=$(mktemp -d)
    mkdir -p "$source/.cargo" "$TROOP_RELEASES"
    { cat .cargo/config.toml && dev_profile; } >"$source/.cargo/config.toml"
    # These call jemalloc by names with a prefix, which the archive of this tree lacks. So cargo compiles theirs.
    case $1 in 4d2ff84 | 176282f) sed -i '/^JEMALLOC_OVERRIDE /d' "$source/.cargo/config.toml" ;; esac
    git archive "$1" | tar --extract --touch --directory "$source" &&
        (cd "$source" && install_toolchain && CARGO_TARGET_DIR=$target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=8 \
            build_troop --quiet --package troop-jepsen) &&
        cp "$target/debug/troop" "$TROOP_RELEASES/new" &&
        mv "$TROOP_RELEASES/new" "$TROOP_RELEASES/troop-$1" || status=1
    rm -rf "$source"
    # It was linked to the same place.
    build_troop || status=1
    return "$status"
}
