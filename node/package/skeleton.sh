#!/usr/bin/env bash
# Copies the workspace in the current directory into DIRECTORY, with every crate empty: skeleton.sh DIRECTORY
#
# Building that compiles the dependencies, with the features and options that the real crates ask for.
set -euo pipefail

mkdir -p "$1"
cp Cargo.lock "$1"
find . -name Cargo.toml -printf '%h\n' | while read -r crate; do
    mkdir -p "$1/$crate/src"
    cp "$crate/Cargo.toml" "$1/$crate"
    [ ! -f "$crate/src/lib.rs" ] || echo '//! Empty.' >"$1/$crate/src/lib.rs"
    for program in src/main.rs build.rs; do
        [ ! -f "$crate/$program" ] || printf '//! Empty.\nfn main() {}\n' >"$1/$crate/$program"
    done
done
