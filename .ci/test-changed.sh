# shellcheck shell=bash
# `./ci test --changed` runs the tests of the crates whose files differ from a commit. It does not follow dependencies.
# Sourced by ./ci.

# The tests of these crates start nodes.
crates_with_nodes='troop-tests|troop-jepsen'

run_changed_tests() { # [COMMIT] [ARGUMENTS OF CARGO TEST]
    local commit=HEAD id files crates crate names=() selection=()
    if [ $# -gt 0 ] && [[ $1 != -* ]]; then
        commit=$1
        shift
    fi
    refuse_other_selections "$@"
    if [ ! -e .git ] || ! command -v git >/dev/null; then die "test: --changed needs git and a clone"; fi
    id=$(git rev-parse --quiet --verify "$commit^{commit}") ||
        die "test: '$commit' is not a commit. To select tests by name, put a commit first: --changed HEAD NAME"
    files=$(changed_files "$id") || die "test: git cannot list the files that differ from $commit"
    crates=$(crates_of_files <<<"$files" | sort -u)
    [ -n "$crates" ] || die "no test ran: no crate differs from $commit"
    for crate in $crates; do
        if [[ $crate =~ ^($crates_with_nodes)$ ]]; then
            say "NOT RUN: the tests of $crate, which start real processes: ./ci test -p $crate"
        else
            names+=("$crate")
            selection+=(--package "$crate")
        fi
    done
    [ ${#names[@]} -gt 0 ] || die "no test ran: no other crate differs from $commit"
    say "testing what differs from $commit: ${names[*]}"
    run_tests "${selection[@]}" "$@"
}

# Cargo would add these selections to the changed crates, and could so run the tests over real processes after all.
refuse_other_selections() { # [ARGUMENTS OF CARGO TEST]
    local argument
    for argument in "$@"; do
        case ${argument%%=*} in
            --) break ;;
            -p* | --package | --workspace | --exclude | --manifest-path | --all | --rest | --before-release | --old-releases)
                die "test: --changed selects the crates itself, and cannot be combined with $argument"
                ;;
        esac
    done
}

# A file that was moved is printed with both of its paths, because both crates have changed.
changed_files() { # COMMIT
    { git diff -z --name-only --no-renames "$1" -- && git ls-files -z --others --exclude-standard; } | tr '\0' '\n'
}

# Prints the crate of each path on standard input, which is the innermost one that contains the path.
crates_of_files() {
    local members file directory
    members=$(sed -n '/^members = \[/,/^\]/ s/^ *"\(.*\)",$/\1/p' Cargo.toml)
    while IFS= read -r file; do
        case $file in
            # These decide how every crate is compiled.
            Cargo.toml | Cargo.lock | rust-toolchain.toml) printf '%s\n' "$members" ;;
            *)
                directory=./$file
                until [ -f "$directory/Cargo.toml" ]; do directory=${directory%/*}; done
                printf '%s\n' "${directory#./}"
                ;;
        esac
    done | sort -u | while IFS= read -r directory; do
        # The root and proto/generator have a manifest, but are not members of the workspace.
        if grep -qxF -- "$directory" <<<"$members"; then
            sed -n '/^name = / { s/^name = "\(.*\)"$/\1/p; q }' "$directory/Cargo.toml"
        fi
    done
}
