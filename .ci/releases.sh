# shellcheck shell=bash
# The binary of the latest release, for the upgrade tests. It is built once, from the history of this clone, and kept.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

build_latest_release() {
    local release
    export TROOP_RELEASES=${TROOP_RELEASES:-$cache/releases}
    release=$(cat tests/released/latest)
    [ -x "$TROOP_RELEASES/troop-$release" ] || build_release "$release"
}

dev_profile() { sed -n '/^\[profile\.dev\]/,/^\[profile\.release\]/p' Cargo.toml | sed '$d'; }

# A release is built with its own toolchain and crates. It gets this tree's profile and target directory, so that the two
# share the dependencies that they have in common. By their number of codegen units, cargo keeps their own crates apart.
build_release() { # COMMIT
    local source status=0
    git cat-file -e "$1^{commit}" 2>/dev/null || missing "the commit $1" "run git fetch --unshallow" || return
    say "building the release $1 once: some minutes"
    source=$(mktemp -d)
    mkdir -p "$source/.cargo" "$TROOP_RELEASES"
    { cat .cargo/config.toml && dev_profile; } >"$source/.cargo/config.toml"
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
