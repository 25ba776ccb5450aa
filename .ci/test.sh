# shellcheck shell=bash
# Runs the tests.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

run_tests() {
    install_test_tools
    install_test_servers
    setup
    # The integration tests start the real program, which `cargo test` alone does not build for them.
    build_programs
    # One failing program does not hide what others would say.
    cargo test --locked --workspace --no-fail-fast "$@"
    # Who asks for certain tests does not wait for the rest.
    [ $# -eq 0 ] || return 0
    test_with_clients
    test_with_openid
    test_with_acme
    test_with_postgres
    test_with_containers
    test_upgrades
    # Two minutes of faults on a real cluster; with root more kinds of them.
    "$target/debug/troop-jepsen" run --nodes 3 --minutes 2
}

# Compose files, Helm's pods and the Kubernetes manifest, with the image in place of Kong's. Containers need root here.
test_with_containers() {
    if ! install_container_tools; then
        say "containers NOT run: podman is not here and could not be installed (as root: apt-get install" \
            "${container_tools[*]})"
    elif ! can_run_containers; then
        say "containers NOT run: podman cannot run one on this machine: $(tail -n 1 "$cache/containers.log")"
    elif ! make_image_base; then
        say "containers NOT run: mmdebstrap cannot make their Debian: $(tail -n 1 "$cache/containers.log")"
    else
        cargo test --locked -p troop-tests --test it containers:: -- --ignored
        test_debian_package
    fi
}

# The Debian package and its service, in containers with systemd.
test_debian_package() {
    if install_cargo_deb; then
        cargo test --locked -p troop-tests --test it debian_package:: -- --ignored
    else
        say "Debian package NOT tested: cargo-deb is not here and could not be installed"
    fi
}

# Imports of Kong's database, from a Postgres that the tests start.
test_with_postgres() {
    if [ -n "$(ls /usr/lib/postgresql 2>/dev/null)" ] || install_from_debian postgresql; then
        cargo test --locked -p troop-tests --test it import_from_postgres:: -- --ignored
    else
        say "imports from Postgres NOT run: it is not here and could not be installed (as root: apt-get install postgresql)"
    fi
}

# Real clients against a real cluster.
test_with_clients() {
    if install_clients; then
        cargo test --locked -p troop-tests --test it clients:: -- --ignored --skip clients::openid::
    else
        say "decK and the Python clients NOT run: they are not here and could not be installed (apt-get install deck" \
            "python3-venv, and a way to PyPI)"
    fi
}

test_upgrades() {
    local previous=${TROOP_PREVIOUS_BIN:-$cache/previous/troop-$previous_commit}
    if [ -x "$previous" ] || build_previous "$previous"; then
        TROOP_PREVIOUS_BIN=$previous cargo test --locked -p troop-tests --test it upgrades:: -- --ignored
    else
        say "upgrades NOT tested: the version before ($previous_commit) was not built; TROOP_PREVIOUS_BIN can name its program"
    fi
}

# Let's Encrypt's test authority gives a cluster certificates.
test_with_acme() {
    if command -v pebble >/dev/null || install_from_debian pebble; then
        cargo test --locked -p troop-tests --test it acme:: -- --ignored
    else
        say "acme NOT run with a real authority: pebble is not here and could not be installed (apt-get install pebble)"
    fi
}

test_with_openid() {
    if install_openid; then
        cargo test --locked -p troop-tests --test it clients::openid:: -- --ignored
    else
        say "OpenID Connect with a certified provider NOT run: oidc-provider or Chromium is not here and could not be" \
            "installed (apt-get install chromium chromium-driver nodejs npm, and a way to npm's registry)"
    fi
}
