# shellcheck shell=bash
# Installs the last commit as the manual says, with `cargo install --git` and from the archive, and runs both binaries
# away from the source tree.
# Sourced by ./ci.
: "${target:?}"

install_test() { # [--quick]
    local repository=$PWD options=() began=$SECONDS
    case ${1:-} in
        '') install_packages && install_toolchain ;;
        --quick)
            setup --debug
            options=(--debug --config "$PWD/.cargo/config.toml" --target-dir "$target")
            ;;
        *) die "install-test: $1 is not --quick" ;;
    esac
    install_test_tools
    work=$(mktemp -d)
    trap end_install_test EXIT
    cd "$work" || exit

    env -u CARGO_TARGET_DIR cargo install --git "file://$repository" troop --locked --root by-cargo "${options[@]}"
    say "cargo install took $((SECONDS - began)) s"
    try_installed "$work/by-cargo/bin/troop"

    "$repository/node/package/build.sh" by-cargo/bin/troop package archive
    (cd package && sha256sum --check --ignore-missing SHA256SUMS)
    tar -xzf package/troop-*.tar.gz
    try_installed "$work"/troop-*-linux-*/troop
    say "both installations serve a route"
}

end_install_test() {
    [ -z "${node_pid:-}" ] || kill "$node_pid" 2>/dev/null || true
    wait
    rm -rf "$work"
}

try_installed() { # BINARY
    local troop=$1 admin proxy attempt
    find_ports
    admin=127.0.0.1:$(port_of admin 1) proxy=127.0.0.1:$(port_of proxy 1)
    "$troop" start --data-dir data --proxy-listen "$proxy" --admin-listen "$admin" --admin-gui-listen off \
        --status-listen off --peer-listen "127.0.0.1:$(port_of peer 1)" >troop.log 2>&1 &
    node_pid=$!
    for attempt in {1..100}; do
        ! "$troop" health --admin "$admin" --timeout 1s >/dev/null 2>&1 || break
        [ "$attempt" -lt 100 ] || die "$troop does not start: $(tail troop.log)"
        sleep 0.2
    done
    "$troop" route add hello --path /hello --admin "$admin"
    curl --silent --show-error --fail --noproxy '*' --output /dev/null "http://$proxy/hello"
    kill "$node_pid"
    wait "$node_pid"
    node_pid=
    rm -rf data
}
