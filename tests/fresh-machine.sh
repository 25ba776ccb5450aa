#!/usr/bin/env bash
# Runs the README's two commands on a newly installed machine: fresh-machine.sh DIRECTORY (as root, with mmdebstrap)
#
# The machine is a new root file system in DIRECTORY: Debian 12's minimal base, this machine's Rust toolchain and
# cargo's downloads, and a source archive of the last commit. It shares this machine's kernel and network. The demo runs
# as root, since it installs packages, and the tests as another user. What the commands print is kept in DIRECTORY.log;
# the file system is deleted at the end.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

directory=$1
root=$directory/root
log=$directory.log
rustup=${RUSTUP_HOME:-$HOME/.rustup}
cargo=${CARGO_HOME:-$HOME/.cargo}
# Limit for ./ci demo.
demo_seconds=3600
# In the new machine.
authorities=/etc/ssl/installed-authorities.crt

say() { printf 'fresh: %s\n' "$*" >&2; }
die() { say "$*"; exit 1; }

command=
end() {
    trap - EXIT
    [ -z "$command" ] || kill "$command" 2>/dev/null || true
    wait
    rm -rf --one-file-system "$1"
}
trap 'end "$directory"' EXIT
trap 'exit 130' INT TERM

make_root() {
    rm -rf --one-file-system "$1"
    mkdir -p "$1"
    say "making a minimal Debian in $root: about 2 minutes"
    mmdebstrap --quiet --variant=minbase bookworm "$root" >&2
    # As after Debian's installer and rustup: a name server and certificates.
    printf '127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n' >"$root/etc/hosts"
    cp -L /etc/resolv.conf "$root/etc/resolv.conf"
    mkdir -p "$root/etc/ssl/certs" "$root/root/.rustup" "$root/root/.cargo/registry"
    cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
    # Debian's package ca-certificates replaces that file, and this machine may know more authorities.
    cp -L /etc/ssl/certs/ca-certificates.crt "$root$authorities"
    cp -a "$cargo/bin" "$root/root/.cargo/"
    [ ! -f "$cargo/config.toml" ] || cp "$cargo/config.toml" "$root/root/.cargo/"
    # There are no downloads if this machine never built the program.
    for part in index cache; do
        [ ! -d "$cargo/registry/$part" ] || cp -a "$cargo/registry/$part" "$root/root/.cargo/registry/"
    done
    git archive --prefix troop/ HEAD | tar --extract --directory "$root/root"
    commit=$(git rev-parse --short HEAD)
    [ -z "$(git status --porcelain)" ] || say "uncommitted changes are not part of it"
}

# Becomes the command, so that its process id is that of the caller's subshell. The mounts end with it.
in_root() { # COMMAND USER
    local kept=(HOME=/root PATH=/root/.cargo/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin) name
    # This machine's access to the package registries.
    for name in http_proxy https_proxy no_proxy PIP_INDEX_URL RUSTUP_AUTO_INSTALL; do
        [ -z "${!name:-}" ] || kept+=("$name=${!name}")
    done
    kept+=("SSL_CERT_FILE=$authorities" "PIP_CERT=$authorities")
    # shellcheck disable=SC2016
    exec unshare --mount --propagation private bash -euc '
        root=$1 rustup=$2
        shift 2
        mount --rbind /proc "$root/proc"
        mount --rbind /sys "$root/sys"
        mount --rbind /dev "$root/dev"
        mount --bind -o ro "$rustup" "$root/root/.rustup"
        exec env -i "$@"' -- "$root" "$rustup" "${kept[@]}" \
        chroot --userspec "$2:$2" "$root" bash -c 'cd /root/troop && exec ./ci "$0"' "$1"
}

run_demo() {
    local began=$SECONDS answer
    say "./ci demo"
    in_root demo root >"$log" 2>&1 &
    command=$!
    until grep -q '^Three nodes are up' "$log"; do
        kill -0 "$command" 2>/dev/null || { tail -n 30 "$log" >&2; die "./ci demo ended; see $log"; }
        [ $((SECONDS - began)) -lt "$demo_seconds" ] || die "./ci demo is not up after $demo_seconds s; see $log"
        sleep 1
    done
    demo_took=$((SECONDS - began))
    # The first command that the demo suggests.
    exec 3<>"/dev/tcp/127.0.0.1/$(sed -n 's/.*curl -i localhost:\([0-9]*\).*/\1/p' "$log" | head -n 1)"
    printf 'GET /echo/hello HTTP/1.1\r\nHost: localhost\r\napikey: anna-key\r\nConnection: close\r\n\r\n' >&3
    read -r answer <&3
    exec 3>&-
    [[ $answer == "HTTP/1.1 200"* ]] || die "./ci demo reports that it is up, but its route responds: $answer"
    say "./ci demo answered after $demo_took s"
    kill "$command"
    wait "$command" || true
    command=
}

run_tests() {
    local began=$SECONDS
    tests_began=
    say "./ci test"
    chroot "$root" useradd --home-dir /root --user-group user
    chroot "$root" chown -R user: /root
    in_root test user >>"$log" 2>&1 &
    command=$!
    while kill -0 "$command" 2>/dev/null; do
        if [ -z "$tests_began" ] && grep -q '^ci: built in' "$log"; then
            tests_began=$((SECONDS - began))
            say "its first test began after $tests_began s"
        fi
        sleep 1
    done
    wait "$command" || { tail -n 60 "$log" >&2; die "./ci test failed after $((SECONDS - began)) s; see $log"; }
    command=
    tests_took=$((SECONDS - began))
}

make_root "$directory"
run_demo
run_tests
say "passed at $commit: the demo answered after $demo_took s," \
    "the tests began after $tests_began s and ended after $tests_took s"
