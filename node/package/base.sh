#!/usr/bin/env bash
# Makes the image localhost/troop-base: Debian's minimal system, without manuals and translations. It comes from
# Debian's packages, so no registry is needed. `base.sh ARCH` makes localhost/troop-base:ARCH for another architecture.
# shellcheck disable=SC2016 # mmdebstrap expands the hooks
set -euo pipefail
echo "package: making a minimal Debian: about 2 minutes" >&2

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Installing packages would run their programs, so they are only unpacked. Scanners find their versions in status.d.
if [ $# -gt 0 ]; then
    mmdebstrap --quiet --variant=extract --architectures="$1" --include='?essential' --include=mawk,usr-is-merged \
        --setup-hook='for d in bin sbin lib; do mkdir -p "$1/usr/$d" && ln -s "usr/$d" "$1/$d"; done' \
        --extract-hook='set -e; cd "$1"
            mkdir -p var/lib/dpkg/status.d
            for deb in var/cache/apt/archives/*.deb; do
                dpkg --field "$deb" >"var/lib/dpkg/status.d/$(dpkg --field "$deb" Package)"
            done
            for file in passwd group; do cp "usr/share/base-passwd/$file.master" "etc/$file"; done
            cp usr/share/libc-bin/nsswitch.conf etc
            ln -s mawk usr/bin/awk
            rm -rf usr/share/man usr/share/locale usr/share/info
            find usr/share/doc -type f ! -name copyright -delete' bookworm "$work/base.tar"
    podman import --quiet --arch "$1" "$work/base.tar" "localhost/troop-base:$1" >&2
    exit
fi

exclude=()
for path in man locale info doc i18n; do exclude+=("--dpkgopt=path-exclude=/usr/share/$path/*"); done
# Without usr-is-merged, a package that converts old systems would bring all of Perl.
mmdebstrap --quiet --variant=minbase --include=ca-certificates,usr-is-merged \
    --hook-dir=/usr/share/mmdebstrap/hooks/merged-usr --aptopt='APT::Install-Recommends "false"' \
    "${exclude[@]}" --dpkgopt='path-include=/usr/share/doc/*/copyright' \
    --customize-hook='rm -rf "$1"/var/lib/apt/lists/* "$1"/var/cache/apt/* "$1"/var/log/*' bookworm "$work/base.tar"
podman import --quiet "$work/base.tar" localhost/troop-base >&2
