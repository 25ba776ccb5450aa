# shellcheck shell=bash
# Holds Cargo.lock to deny.toml. cargo-deny runs offline, so licences and bans depend only on the tree.
# Sourced by ./ci.
: "${cache:?}"

deny_version=0.19.0
# Where that version looks for RustSec's database, below `db-path`. The suffix is a hash of its URL.
advisories_folder=advisory-db-3157b0e258782691

deny() {
    cargo_deny bans licenses sources
    if [ -n "${ADVISORY_DB:-}" ]; then
        advisories "$ADVISORY_DB"
    else
        say "advisories NOT checked: ADVISORY_DB names no clone of RustSec's advisory-db"
    fi
}

# In a subshell, for its trap.
advisories() ( # [CLONE OF THE DATABASE]
    database=${1:-${ADVISORY_DB:-}}
    [ -d "$database" ] || die "advisories: name a local clone of https://github.com/RustSec/advisory-db"
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    copy=$work/$advisories_folder
    git clone --quiet --shared "$(realpath "$database")" "$copy"
    compgen -G "$copy/crates/*/RUSTSEC-*.md" >/dev/null || die "advisories: $database has none"
    say "checking the advisories up to $(git -C "$copy" log -1 --format=%cs)"
    sed "/^\[advisories\]/a db-path = '$work'" deny.toml >"$work/deny.toml"
    cargo_deny --config "$work/deny.toml" advisories
)

cargo_deny() { # ARGUMENTS OF CARGO DENY CHECK
    # Not the one on the PATH: another version may judge differently.
    local CARGO_DENY=$cache/cargo_deny-$deny_version/bin/cargo-deny
    install_toolchain
    if ! install_from_conda_forge CARGO_DENY cargo-deny cargo-deny "$deny_version"; then
        install_tool cargo-deny "$deny_version"
        CARGO_DENY=$cache/tools/bin/cargo-deny
    fi
    cargo fetch --locked --quiet
    # --frozen alone would still fetch the database.
    "$CARGO_DENY" --frozen check --disable-fetch --hide-inclusion-graph "$@"
}
