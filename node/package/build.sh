#!/usr/bin/env bash
# Packages a built program: build.sh PROGRAM DIRECTORY [archive|deb|image|chart]
#
# Writes into DIRECTORY: troop (without symbols), troop.debug (the symbols, for gdb), an archive, a Debian package,
# image.tar for `podman load` or `docker load`, and SHA256SUMS. The image is made from Debian's packages, so no registry
# is needed; BASE names an image to use instead. cargo-deb, which CARGO_DEB may name, makes the Debian package as
# node/Cargo.toml says. The Helm chart is packed if helm, which HELM may name, is there.
#
# For a program of `./ci release`, PORTABLE is its architecture, RUNNER runs it and OBJCOPY strips it.
set -euo pipefail
program=$(realpath "$1")
mkdir -p "$2"
output=$(realpath "$2")
part=${3:-all}
arch=${PORTABLE:-$(uname -m)}
cd "$(dirname "${BASH_SOURCE[0]}")"

say() { printf 'package: %s\n' "$*" >&2; }
troop() { "${RUNNER:-command}" "$program" "$@"; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
version=$(troop version | awk 'NR == 1 { print $2 }')
# gdb finds the symbols next to the program.
"${OBJCOPY:-objcopy}" --only-keep-debug "$program" "$output/troop.debug"
(cd "$output" && "${OBJCOPY:-objcopy}" --strip-all --add-gnu-debuglink=troop.debug "$program" troop)

make_archive() {
    local name
    name=troop-$version-linux-$arch
    mkdir "$work/$name"
    cp "$output/troop" ../../LICENSE ../../README.md ../../CHANGELOG.md "$work/$name"
    cp grafana-dashboard.json ../../docs/src/alerts.yaml "$work/$name"
    rm -f "$output"/troop-*.tar.gz
    tar --create --gzip --owner=0 --group=0 --numeric-owner --file "$output/$name.tar.gz" --directory "$work" "$name"
}

write_checksums() (
    cd "$output"
    shopt -s nullglob
    sha256sum troop-*.tar.gz troop_*.deb image*.tar troop-*.tgz >SHA256SUMS
)

# cargo-deb takes files from the target directory of a release build. It gets a directory with only these, so that any
# program can be packaged.
make_deb() {
    local files=$work/target/release shell options=()
    if [ -n "${PORTABLE:-}" ]; then
        files=$work/target/$arch-unknown-linux-gnu/release
        options=(--variant portable --target "$arch-unknown-linux-gnu")
    fi
    mkdir -p "$files/completions"
    cp "$output/troop" "$files"
    troop manual-pages "$files/man"
    gzip --best --no-name "$files"/man/*
    for shell in bash zsh fish; do
        troop completions "$shell" >"$files/completions/troop.$shell"
    done
    # One of an earlier version would be installed with it: people write troop_*.deb.
    rm -f "$output"/troop_*.deb
    # DEB_OPTIONS: with --fast, tests need not wait for the compression.
    # dpkg-shlibdeps must find Debian's libraries before those of a separately installed GCC, which belong to no package.
    # shellcheck disable=SC2086
    CARGO_TARGET_DIR=$work/target LD_LIBRARY_PATH=/usr/lib/$(uname -m)-linux-gnu \
        "${CARGO_DEB:-cargo-deb}" --quiet --locked --no-build --no-strip ${DEB_OPTIONS:-} \
        "${options[@]}" --manifest-path ../Cargo.toml --output "$output/" >&2
    # If dpkg-shlibdeps fails, cargo-deb leaves out all libraries and still succeeds.
    if [[ $(dpkg-deb --field "$output"/troop_*.deb Depends) != *libc6* ]]; then
        rm "$output"/troop_*.deb
        say "the Debian package names no libraries; run dpkg-shlibdeps on the program to see why"
        exit 1
    fi
}

make_image() {
    local context=$work/image native=${BASE:-localhost/troop-base} image=localhost/troop:$version-$arch
    local base=$native tags=(--tag "localhost/troop:$version" --tag localhost/troop:latest)
    [ -n "${BASE:-}" ] || ./base.sh
    if [ "$arch" != "$(uname -m)" ]; then
        ./base.sh arm64
        base=localhost/troop-base:arm64 tags=()
    fi
    mkdir "$context"
    cp "$output/troop" entrypoint.sh "$context"
    # chroot: the commands of the build need no container of their own.
    podman build --quiet --isolation chroot --format docker --build-arg PROGRAM=prebuilt --build-arg "BASE=$base" \
        --build-arg "NATIVE_BASE=$native" --build-arg "TROOP_COMMIT=$(git rev-parse HEAD 2>/dev/null)" \
        --tag "$image" "${tags[@]}" --file Containerfile "$context" >&2
    rm -f "$output/image.tar"
    [ "$arch" != "$(uname -m)" ] || check_image "$image" "$context"
    # Unlike `podman save`, this can name the image otherwise than this machine does.
    podman push --quiet "$image" "docker-archive:$output/image.tar:localhost/troop:latest"
}

# A program that needs newer libraries than the image has would otherwise fail only where it is deployed.
check_image() { # IMAGE CONTEXT
    local checked
    checked=$(printf 'FROM %s\nRUN ["troop", "version"]\n' "$1" |
        podman build --quiet --isolation chroot --format docker --pull=never --layers=false --file - "$2" | tail -n 1) ||
        { podman untag "$1"; say "the program does not start in the image" && exit 1; }
    podman rmi "$checked" >/dev/null
}

make_chart() {
    rm -f "$output"/troop-*.tgz
    "${HELM:-helm}" package chart --version "$version" --app-version "$version" --destination "$output" >&2
}

case $part in
    all)
        make_archive
        make_deb
        make_image
        if command -v "${HELM:-helm}" >/dev/null; then make_chart; else say "no helm, so the chart is not packed"; fi
        ;;
    archive) make_archive ;;
    deb) make_deb ;;
    image) make_image ;;
    chart) make_chart ;;
    *) say "$part is not archive, deb, image or chart" && exit 2 ;;
esac
write_checksums
ls -sh "$output" >&2
