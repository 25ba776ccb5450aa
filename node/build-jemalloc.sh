#!/usr/bin/env bash
# Compiles the allocator of the crate tikv-jemalloc-sys into the archive ARCHIVE: build-jemalloc.sh ARCHIVE
#
# The crate compiles every file three times, with all macros in the debug information, for each cargo profile: three
# minutes of one core each. This is the one part of it that is linked, compiled once. The options are the crate's.
set -euo pipefail

archive=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

manifest=$(cargo metadata --locked --format-version 1 | grep -o '"manifest_path":"[^"]*/tikv-jemalloc-sys-[^"]*"' | cut -d '"' -f 4)
[ -n "$manifest" ] || { echo "cargo knows no crate tikv-jemalloc-sys" >&2; exit 1; }
crate=$(dirname "$manifest")
# The part of the crate's version behind the plus sign is jemalloc's.
version=${crate##*+}

# CC may be a cross compiler. jemalloc aborts on a kernel with larger pages than it was built for: on Arm, up to 64 KiB.
machine=$(${CC:-cc} -dumpmachine)
options=()
[[ $machine == "$(uname -m)"-* ]] || options+=("--host=$machine")
[[ $machine != aarch64-* ]] || options+=(--with-lg-page=16)

cp -r "$crate/jemalloc/." "$work"
cp "$crate/configure/configure" "$work"
cd "$work"
CC=${CC:-cc} EXTRA_CFLAGS=-g0 sh configure --with-version="$version" --disable-cxx --enable-doc=no --enable-shared=no \
    --disable-stats --with-private-namespace=_rjem_ "${options[@]}" >configure.log 2>&1 ||
    { tail configure.log >&2; exit 1; }
make --silent -j "$(nproc)" lib/libjemalloc_pic.a >make.log 2>&1 || { tail make.log >&2; exit 1; }
mkdir -p "$(dirname "$archive")"
cp lib/libjemalloc_pic.a "$archive.new"
mv "$archive.new" "$archive"
