# shellcheck shell=bash
# Installs troop as the manual says and runs it away from the source tree: the last commit, or what `release` made.
# Sourced by ./ci.
: "${target:?}"

install_test() { # [--quick|--release|--arm64]
    local repository=$PWD arch
    case ${1:-} in
        '') install_packages && install_toolchain ;;
        --quick) setup --debug ;;
        --release) prepare_containers ;;
        --arm64) for arch in x86_64 aarch64; do install_gcc "$arch"; done ;;
        *) die "install-test: $1 is not --quick, --release or --arm64" ;;
    esac
    install_test_tools
    begin_install_test
    case ${1:-} in
        '') try_cargo_install ;;
        --quick) try_cargo_install --debug --config "$repository/.cargo/config.toml" --target-dir "$target" ;;
        --release) try_release "$target/package" ;;
        --arm64) try_arm64 "$target/package" ;;
    esac
}

begin_install_test() {
    demo_dir=$(mktemp -d)
    trap 'stop_nodes; rm -rf "$demo_dir"' EXIT
    cd "$demo_dir" || exit
    export no_proxy='*'
    find_ports
}

stop_nodes() {
    [ ${#pids[@]} -eq 0 ] || kill "${pids[@]}" 2>/dev/null || true
    wait
    pids=()
}

try_cargo_install() { # [ARGUMENTS OF CARGO INSTALL]
    local began=$SECONDS
    env -u CARGO_TARGET_DIR cargo install --git "file://$repository" troop --locked --root by-cargo "$@"
    say "cargo install took $((SECONDS - began)) s"
    try_readme by-cargo/bin
    "$repository/node/package/build.sh" by-cargo/bin/troop package archive
    unpack package "$(uname -m)" archive
    try_readme archive
}

try_release() { # PACKAGES
    local deb=("$1"/troop_*_amd64.deb)
    unpack "$1" x86_64 archive
    try_readme archive
    # The minimal Debian shows that the package installs, but has no curl for the example.
    CONTAINERS_CONF=$repository/tests/compose/containers.conf podman run --rm --pull=never --network none \
        --volume "${deb[0]}:/troop.deb:ro" localhost/troop-base sh -c 'dpkg --install /troop.deb && troop version'
    dpkg --extract "${deb[0]}" deb
    try_readme deb/usr/bin
}

unpack() { # PACKAGES ARCH DIRECTORY
    local archive=("$1"/troop-*-linux-"$2".tar.gz)
    [ -f "${archive[0]}" ] || die "$1 has no archive for $2: run ./ci release"
    (cd "$1" && sha256sum --check --quiet SHA256SUMS)
    mkdir "$3"
    tar -xzf "${archive[0]}" --strip-components 1 --directory "$3"
}

readme_block() { awk -v fence="\`\`\`$1" 'inside && /^```/ { exit } inside; $0 == fence { inside = 1 }' "$repository/README.md"; }

# The README's first example, on free ports.
try_readme() ( # DIRECTORY OF THE BINARY
    local output line
    PATH=$PWD/$1:$PATH
    cd "$(mktemp -d -p .)" || exit
    find_ports
    TROOP_ADMIN=127.0.0.1:$(port_of admin 1)
    TROOP_PROXY_LISTEN=127.0.0.1:$(port_of proxy 1) TROOP_PEER_LISTEN=127.0.0.1:$(port_of peer 1)
    export TROOP_ADMIN TROOP_PROXY_LISTEN TROOP_PEER_LISTEN
    export TROOP_ADMIN_LISTEN=$TROOP_ADMIN TROOP_{STATUS,ADMIN_GUI}_LISTEN=off
    trap 'troop stop >/dev/null' EXIT
    output=$(bash -ec "$(readme_block sh | sed "s/localhost:8000/$TROOP_PROXY_LISTEN/")" 2>&1) || die "$1: $output"
    while read -r line; do
        [[ -n $line && ${output,,} == *"${line,,}"* ]] || die "$1: the example did not print '$line': $output"
    done <<<"$(readme_block text)"
    say "the README's example runs from $1"
)

try_arm64() { # PACKAGES
    local arch
    for arch in x86_64 aarch64; do
        unpack "$1" "$arch" "$arch"
        write_wrapper "troop-$arch" "$(runner_of "$arch")" "$PWD/$arch/troop"
    done
    try_mixed_cluster "$PWD/troop-x86_64" "$PWD/troop-aarch64"
}

try_mixed_cluster() { # BINARY OTHER_BINARY
    local token first second
    # shellcheck disable=SC2034 # is_healthy runs it
    local troop=$1
    first=127.0.0.1:$(port_of admin 1) second=127.0.0.1:$(port_of admin 2)
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key.pem -out cert.pem 2>/dev/null
    start_with_tls "$1" 1
    curl -sSf -o /dev/null "$first/certificates" -F cert=@cert.pem -F key=@key.pem -F 'snis[]=localhost'
    "$1" plugin add "$repository/tests/lua/portable" --admin "$first"
    "$1" plugin enable portable --global --admin "$first"
    "$1" route add before --path /before --admin "$first"
    # A restart moves RocksDB's log into tables, so that the copy has both.
    stop_nodes
    start_with_tls "$1" 1
    "$1" route add after --path /after --admin "$first"
    stop_nodes
    cp -a node-1 written

    start_with_tls "$1" 1
    token=$("$1" token create --admin "$first" | sed -n 's/.*--token //p')
    start_with_tls "$2" 2 --join "127.0.0.1:$(port_of peer 1)" --token "$token"
    "$2" route add joined --path /joined --admin "$second"
    expect_routes 2 before after joined
    expect_routes 1 joined
    stop_nodes
    say "${2##*/} joins the cluster of ${1##*/}, and serves TLS and a Lua plugin"

    rm -r node-1
    mv written node-1
    start_with_tls "$2" 1
    "$2" route add opened --path /opened --admin "$first"
    expect_routes 1 before after opened
    say "${2##*/} opens the data directory of ${1##*/}"
}

start_with_tls() { # BINARY N [ARGUMENTS OF TROOP START]
    "$1" start --node-name "node-$2" --data-dir "node-$2" --proxy-listen "127.0.0.1:$(port_of proxy "$2") ssl" \
        --admin-listen "127.0.0.1:$(port_of admin "$2")" --peer-listen "127.0.0.1:$(port_of peer "$2")" \
        --status-listen off --admin-gui-listen off "${@:3}" >"node-$2.log" 2>&1 &
    pids+=($!)
    # Emulating a debug build is slow.
    deadline=$((SECONDS + 600)) wait_until "node $2" "node-$2.log" is_healthy "$2"
}

expect_routes() { # N ROUTE...
    local route
    for route in "${@:2}"; do
        deadline=$((SECONDS + 120)) wait_until "/$route at node $1" "node-$1.log" serves "$1" "$route"
    done
}

serves() { # N ROUTE
    [[ $(curl -sSf -m 60 --cacert cert.pem "https://localhost:$(port_of proxy "$1")/$2") == *"$2 500500 false"* ]]
}
