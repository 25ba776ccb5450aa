# shellcheck shell=bash
# The servers, clients and container tools that tests need.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

cargo_deb_version=3.8.0
# The examples of the manual use these; a minimal Debian has neither.
install_test_tools() {
    local missing=()
    command -v curl >/dev/null || missing+=(curl)
    command -v openssl >/dev/null || missing+=(openssl)
    install_missing "${missing[@]}"
}

# Tests of plugins and of the console use real servers and a real browser, and skip where there are none.
install_test_servers() {
    local missing=()
    command -v redis-server >/dev/null || missing+=(redis-server)
    command -v slapd >/dev/null || [ -x /usr/sbin/slapd ] || missing+=(slapd)
    [ ${#missing[@]} -eq 0 ] || install_from_debian "${missing[@]}" ||
        say "tests with ${missing[*]} are skipped: not here, and could not be installed"
    command -v chromedriver >/dev/null || install_from_debian chromium chromium-driver ||
        say "tests of the console in a browser are skipped: chromium-driver is not here, and could not be installed"
}

# decK comes from Debian; the Python clients go into a venv of their own, at the versions that are written down.
# What cannot be had here is not worth failing a run for, but it is said.
install_clients() {
    local wanted=$PWD/tests/clients/requirements.txt venv=$cache/clients
    command -v deck >/dev/null || install_from_debian deck || return
    if ! cmp -s "$wanted" "$venv/requirements.txt"; then
        say "installing the Python clients into $venv"
        python3 -c 'import ensurepip, venv' 2>/dev/null || install_from_debian python3-venv || return
        rm -rf "$venv"
        python3 -m venv "$venv" && "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$wanted" >&2 || return
        cp "$wanted" "$venv/requirements.txt"
    fi
    export TROOP_CLIENTS_PYTHON=$venv/bin/python
}

# A certified identity provider, and a browser that logs in there.
install_openid() {
    local wanted=$PWD/tests/clients/openid modules=$cache/openid
    command -v npm >/dev/null || install_from_debian nodejs npm || return
    command -v chromedriver >/dev/null || install_from_debian chromium chromium-driver || return
    if ! cmp -s "$wanted/package-lock.json" "$modules/package-lock.json"; then
        say "installing the identity provider into $modules"
        rm -rf "$modules"
        mkdir -p "$modules"
        cp "$wanted"/package*.json "$modules" && npm ci --prefix "$modules" --silent --no-audit --no-fund >&2 ||
            { rm -rf "$modules"; return 1; }
    fi
    export TROOP_NODE_MODULES=$modules/node_modules
}

# podman runs containers with runc, publishes ports with iptables, and gives containers names with aardvark-dns.
container_tools=(podman podman-compose runc iptables netavark aardvark-dns mmdebstrap)

install_container_tools() {
    [ "$(id -u)" -eq 0 ] || return
    local tool PATH=$PATH:/usr/lib/podman
    for tool in "${container_tools[@]}"; do
        command -v "$tool" >/dev/null || install_from_debian "${container_tools[@]}" || return
    done
}

# cargo-deb finds the libraries that the program needs with dpkg-shlibdeps.
install_cargo_deb() {
    command -v dpkg-shlibdeps >/dev/null || install_from_debian dpkg-dev || return
    install_tool cargo-deb "$cargo_deb_version" || return
    export CARGO_DEB=$cache/tools/bin/cargo-deb
}

# A chroot, or a machine without cgroups or network namespaces, has podman and cannot use it. Tried with one small
# program that needs no libraries, with a network, a port and a read-only root.
can_run_containers() {
    local name=troop-test-probe-$$ work works=0
    local -x CONTAINERS_CONF=$PWD/tests/compose/containers.conf
    mkdir -p "$cache"
    work=$(mktemp -d)
    {
        install -D /sbin/ldconfig "$work/sbin/ldconfig" &&
            tar --directory "$work" --create . | timeout 60 podman import --quiet - "localhost/$name" &&
            timeout 30 podman network create "$name" &&
            timeout 60 podman run --rm --name "$name" --network "$name" --publish 127.0.0.1::80 --read-only \
                "localhost/$name" /sbin/ldconfig --version
    } >"$cache/containers.log" 2>&1 </dev/null || works=1
    timeout 60 tests/compose/remove.sh "$name" >/dev/null 2>&1 || true
    rm -rf "$work"
    return "$works"
}

# It takes two minutes, and is kept for the next run.
make_image_base() {
    podman image exists localhost/troop-base && return
    say "making a minimal Debian for containers: about 2 minutes"
    CONTAINERS_CONF=$PWD/tests/compose/containers.conf timeout 600 node/package/base.sh >"$cache/containers.log" 2>&1
}

# The version that upgrades are tested from. A release sets it to its predecessor.
previous_commit=3b029674

# Built once, from the history of this clone, and kept. The other crates are the same, so cargo does not compile them again.
build_previous() { # PROGRAM
    local source
    [ "${BUILD_PREVIOUS:-yes}" = yes ] || return
    git cat-file -e "$previous_commit^{commit}" 2>/dev/null || return
    say "building the previous version ($previous_commit) once: some minutes"
    source=$(mktemp -d)
    git archive "$previous_commit" | tar --extract --directory "$source"
    mkdir -p "$source/.cargo" "$(dirname "$1")"
    cp .cargo/config.toml "$source/.cargo/"
    (cd "$source" && CARGO_TARGET_DIR=$target cargo build --locked -p troop) || { rm -rf "$source"; return 1; }
    cp "$target/debug/troop" "$1.new"
    mv "$1.new" "$1"
    rm -rf "$source"
    # It was linked to the same place.
    build_programs
}
