# shellcheck shell=bash
# The servers, clients and container tools that tests need.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

caddy_version=2.11.2
cargo_deb_version=3.8.0
coredns_version=1.8.4
crane_version=0.21.6
keycloak_version=26.7.3
kubernetes_version=1.34.3
llama_version=9222
minio_version=2025.01.20.14.49.07
moto_version=5.2.7
opa_version=1.17.0
traefik_version=3.7.1
valkey_version=9.1.0
vault_version=2.0.1
kubernetes_tools=(etcd=3.4.16 kubernetes-helm=4.2.0)
lua_modules=(lua-lpeg lua-zlib lua-filesystem)
# The examples of the manual use curl and openssl, and a test counts system calls with strace. A minimal Debian has none of them.
install_test_tools() {
    local missing=()
    command -v curl >/dev/null || missing+=(curl)
    command -v openssl >/dev/null || missing+=(openssl)
    command -v strace >/dev/null || missing+=(strace)
    install_missing "${missing[@]}"
}

# Installs what tests marked #[ignore = "needs NAME"] need. Fails, and says why, if it cannot be had.
provide() { # NAME
    case $1 in
        Redis) need_command redis-server redis-server ;;
        Valkey) provide Redis && install_from_conda_forge VALKEY valkey-server valkey-server "$valkey_version" ;;
        OpenLDAP) PATH=$PATH:/usr/sbin && need_command slapd slapd ;;
        Chromium) need_command chromedriver chromium chromium-driver ;;
        tinyproxy) need_command tinyproxy tinyproxy-bin ;;
        HAProxy) PATH=$PATH:/usr/sbin && need_command haproxy haproxy ;;
        'dnsmasq, nftables and the Python clients')
            PATH=$PATH:/usr/sbin && need_command dnsmasq dnsmasq-base && need_command nft nftables && need_command ip iproute2 &&
                { [ "$(id -u)" -eq 0 ] || missing root "network namespaces need it"; } && install_clients
            ;;
        'user namespaces') unshare --map-root-user --mount true || missing "$1" "the kernel must allow them for this user" ;;
        Valgrind) need_command valgrind valgrind ;;
        decK) need_command deck deck ;;
        'Lua modules in C') dpkg -s "${lua_modules[@]}" >/dev/null 2>&1 || need_packages "${lua_modules[@]}" ;;
        pebble) need_command pebble pebble ;;
        'pebble and BIND') PATH=$PATH:/usr/sbin && provide pebble && need_command named bind9 && need_command dig bind9-dnsutils ;;
        'pebble, BIND and moto') provide 'pebble and BIND' && provide moto ;;
        'the Go programs') install_go_programs ;;
        'the clients in Go') install_go_clients ;;
        'the clients in Go and Chromium') provide Chromium && install_go_clients ;;
        'the clients in Go, Python and Chromium') provide 'the clients in Go and Chromium' && install_clients ;;
        'pebble and the Go programs') provide pebble && install_go_programs ;;
        'pebble, Knot and the Go programs')
            PATH=$PATH:/usr/sbin && need_command knotd knot && provide 'pebble and the Go programs'
            ;;
        'nginx, Go, Node.js and Python') install_page_servers ;;
        ngtcp2) need_command gtlsclient ngtcp2-client ;;
        Caddy) install_from_conda_forge CADDY caddy caddy "$caddy_version" ;;
        Postgres) compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || need_packages postgresql ;;
        Kubernetes) install_kubernetes ;;
        'a kubelet') provide Kubernetes && install_node ;;
        Traefik) install_from_conda_forge TRAEFIK traefik traefik "$traefik_version" ;;
        MinIO) install_from_conda_forge MINIO minio minio-server "$minio_version" ;;
        Vault) install_from_conda_forge VAULT vault vault "$vault_version" ;;
        'Keycloak and Chromium') provide Chromium && fetch_keycloak ;;
        llama.cpp) install_model_libraries && install_llama ;;
        moto) install_moto ;;
        OPA) install_from_conda_forge OPA opa opa "$opa_version" ;;
        'the Python clients') install_clients ;;
        'the applications') install_applications ;;
        'the libraries of model providers') install_model_libraries ;;
        'the libraries of model providers for Python and JavaScript') install_model_libraries && install_model_modules ;;
        "Kong's plugin SDKs") install_plugin_sdks ;;
        oidc-provider) install_openid ;;
        'oidc-provider and Chromium') provide oidc-provider && provide Chromium ;;
        podman) prepare_containers ;;
        'podman and cargo-deb') provide podman && install_cargo_deb ;;
        'the latest release') build_latest_release ;;
        *) missing "$1" "\`provide\` in .ci/test-tools.sh does not know it" ;;
    esac
}

missing() { # WHAT HINT
    say "$1 is missing: $2"
    return 1
}

need_command() { # COMMAND PACKAGE...
    command -v "$1" >/dev/null || need_packages "${@:2}"
}

need_packages() { # PACKAGE...
    install_from_debian "$@" || missing "$1" "as root, run: apt-get install $*"
}

# For what Debian 12 does not have. VARIABLE names the program for the tests.
install_from_conda_forge() { # VARIABLE COMMAND PACKAGE VERSION
    local prefix=$cache/${1,,}-$4 program=${!1:-}
    [ -n "$program" ] || program=$(command -v "$2" || echo "$prefix/bin/$2")
    export "$1=$program"
    [ ! -x "$program" ] || return 0
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$3=$4" >&2 ||
        missing "$2" "put $2 or micromamba on the PATH"
}

# The control plane, kubectl and helm; the CRDs, of the version that the conformance suite has; and our test cluster.
install_kubernetes() {
    local prefix=$cache/kubernetes-$kubernetes_version module=sigs.k8s.io/gateway-api source
    [ "$(id -u)" -eq 0 ] || missing root "the namespaces of the test cluster need it" || return
    command -v go >/dev/null || missing Go "put Go 1.27 or newer on the PATH" || return
    PATH=$PATH:/usr/sbin
    need_command ip iproute2 || return
    export KUBERNETES_BIN=${KUBERNETES_BIN:-$prefix/bin} TEST_CLUSTER=$cache/go/test-cluster
    [ -x "$KUBERNETES_BIN/kube-apiserver" ] ||
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge \
            kubernetes-{server,client}="$kubernetes_version" "${kubernetes_tools[@]}" >&2 ||
        missing Kubernetes "put micromamba on the PATH, or set KUBERNETES_BIN" || return
    go -C tests/conformance mod download "$module" >&2 || return
    source=$(go -C tests/conformance list -m -f '{{.Dir}}' "$module") || return
    export GATEWAY_API_CRDS=$source/config/crd/experimental
    CGO_ENABLED=0 go -C tests/kubernetes build -o "$TEST_CLUSTER" . >&2
}

# What a real node needs besides. containerd is only unpacked: its package would enable a service, and replace Docker's.
install_node() {
    local root=$cache/containerd
    install_container_tools && make_image_base || return
    install_from_conda_forge COREDNS coredns coredns "$coredns_version" || return
    export PATH=$root/usr/bin:$PATH CNI_BIN=$root/usr/lib/cni
    [ -x "$CNI_BIN/ptp" ] || (
        mkdir -p "$root" && cd "$root" && apt-get download -qq containerd containernetworking-plugins &&
            dpkg --extract containerd_*.deb . && dpkg --extract containernetworking-plugins_*.deb . && rm ./*.deb
    ) >&2 || missing containerd "run apt-get update"
}

# It imitates AWS.
install_moto() {
    local venv=$cache/moto-$moto_version
    export MOTO=${MOTO:-$venv/bin/moto_server}
    [ -x "$MOTO" ] || install_venv "$venv" --no-compile "moto[server]==$moto_version"
}

# The Python clients go into a venv of their own, at the versions that are written down.
install_clients() {
    local wanted=$PWD/tests/clients/requirements.txt venv=$cache/clients
    if ! cmp -s "$wanted" "$venv/requirements.txt"; then
        say "installing the Python clients into $venv"
        install_venv "$venv" -r "$wanted" || return
        cp "$wanted" "$venv/requirements.txt"
    fi
    export TROOP_CLIENTS_PYTHON=$venv/bin/python
}

# Their versions conflict with those of the other clients. The list leaves out large dependencies that no test imports.
install_model_libraries() {
    local wanted=$PWD/tests/clients/models/requirements.txt venv=$cache/models
    if ! cmp -s "$wanted" "$venv/requirements.txt"; then
        say "installing the libraries of model providers into $venv"
        install_venv "$venv" --no-compile --no-deps -r "$wanted" || return
        cp "$wanted" "$venv/requirements.txt"
    fi
    export TROOP_MODELS_PYTHON=$venv/bin/python
}

# Django, Jupyter, an S3 server, a container registry and a git server, with their clients.
install_applications() {
    local wanted=$PWD/tests/clients/applications/requirements.txt venv=$cache/applications
    PATH=$PATH:/usr/sbin
    need_command git git && need_command lighttpd lighttpd && need_command docker-registry docker-registry || return
    provide MinIO && install_from_conda_forge CRANE crane crane "$crane_version" || return
    if ! cmp -s "$wanted" "$venv/requirements.txt"; then
        say "installing the applications into $venv"
        install_venv "$venv" -r "$wanted" || return
        cp "$wanted" "$venv/requirements.txt"
    fi
    export TROOP_APPLICATIONS_PYTHON=$venv/bin/python
}

# Installs the packages of tests/clients/DIRECTORY into a directory of the cache, at the versions that are written down.
install_node_modules() { # DIRECTORY TARGET
    local wanted=$PWD/tests/clients/$1 modules=$2
    need_command npm nodejs npm || return
    if ! cmp -s "$wanted/package-lock.json" "$modules/package-lock.json"; then
        say "installing the packages of tests/clients/$1 into $modules"
        rm -rf "$modules"
        mkdir -p "$modules"
        cp "$wanted"/package*.json "$modules"
        npm ci --prefix "$modules" --silent --no-audit --no-fund >&2 || { rm -rf "$modules"; return 1; }
    fi
}

# Servers that each read hosts and paths in their own way.
install_page_servers() {
    export PATH=$PATH:/usr/sbin TROOP_PAGE_MODULES=$cache/page-servers TROOP_PAGE_SERVER=$cache/go/page-server
    command -v go >/dev/null || missing Go "put Go 1.27 or newer on the PATH" || return
    need_command nginx nginx && need_command python3 python3 || return
    install_node_modules page-servers "$TROOP_PAGE_MODULES" || return
    CGO_ENABLED=0 go build -o "$TROOP_PAGE_SERVER" tests/clients/page-servers/server.go >&2
}

# A certified identity provider.
install_openid() {
    install_node_modules openid "$cache/openid" && export TROOP_NODE_MODULES=$cache/openid/node_modules
}

# Keycloak's makers publish its distribution as a Maven artifact.
fetch_keycloak() {
    local folder=$cache/keycloak-$keycloak_version
    export KEYCLOAK=$folder/keycloak-quarkus-dist-$keycloak_version.tar.gz
    need_command mvn maven || return
    [ -f "$KEYCLOAK" ] || mvn --quiet --batch-mode dependency:copy -DoutputDirectory="$folder" \
        -Dartifact="org.keycloak:keycloak-quarkus-dist:$keycloak_version:tar.gz" >&2
}

# llama.cpp's server, and a small model that is converted for it once.
install_llama() {
    local venv=$cache/llama-converter
    install_from_conda_forge LLAMA llama-server llama.cpp "$llama_version" || return
    export LLAMA_MODEL=$cache/smollm2-135m-instruct.gguf
    [ ! -f "$LLAMA_MODEL" ] || return 0
    install_venv "$venv" --no-compile -r tests/clients/llama/requirements.txt &&
        HF_HOME=$venv/downloads "$venv/bin/python" tests/clients/llama/convert.py "$venv/model.gguf" >&2 &&
        mv "$venv/model.gguf" "$LLAMA_MODEL" && rm -rf "$venv"
}

# The libraries of OpenAI and Anthropic for JavaScript.
install_model_modules() {
    install_node_modules models "$cache/model-modules" && export TROOP_MODEL_MODULES=$cache/model-modules
}

# The plugin servers for JavaScript and Python, and a plugin in Go, which is its own server.
install_plugin_sdks() {
    local wanted=$PWD/tests/clients/plugin-servers sdks=$cache/plugin-sdks
    command -v go >/dev/null || missing Go "put Go 1.27 or newer on the PATH" || return
    need_command npm nodejs npm || return
    if ! cat "$wanted"/{package-lock.json,requirements.txt} | cmp -s - "$sdks/versions"; then
        say "installing Kong's plugin SDKs into $sdks"
        rm -rf "$sdks"
        mkdir -p "$sdks"
        cp "$wanted"/package*.json "$sdks"
        npm ci --prefix "$sdks" --silent --no-audit --no-fund >&2 || return
        install_venv "$sdks/venv" -r "$wanted/requirements.txt" || return
        cat "$wanted"/{package-lock.json,requirements.txt} >"$sdks/versions"
    fi
    export TROOP_PLUGIN_SDKS=$sdks
    go -C "$wanted/go" build -o "$sdks/probe" . >&2
}

# Servers that Debian lacks, or has in too old a version. Go builds only what has changed.
install_go_programs() {
    command -v go >/dev/null || missing Go "put Go 1.27 or newer on the PATH" || return
    export TROOP_GO_PROGRAMS=$cache/go
    mkdir -p "$TROOP_GO_PROGRAMS"
    GOBIN=$TROOP_GO_PROGRAMS go -C tests/clients/go install tool >&2 ||
        missing "the Go programs" "they need Go 1.27 or newer"
}

# Clients with net/http and quic-go, and the slow line that they use.
install_go_clients() {
    command -v go >/dev/null || missing Go "put Go 1.27 or newer on the PATH" || return
    export TROOP_GO_PROGRAMS=$cache/go
    go -C tests/clients/lines build -o "$TROOP_GO_PROGRAMS/lines" . >&2
}

# podman runs containers with runc, publishes ports with iptables, and gives containers names with aardvark-dns.
container_tools=(podman podman-compose runc iptables netavark aardvark-dns mmdebstrap)

install_container_tools() {
    [ "$(id -u)" -eq 0 ] || missing root "containers need it" || return
    local tool PATH=$PATH:/usr/lib/podman
    for tool in "${container_tools[@]}"; do
        need_command "$tool" "${container_tools[@]}" || return
    done
}

# cargo-deb finds the libraries that the program needs with dpkg-shlibdeps.
install_cargo_deb() {
    need_command dpkg-shlibdeps dpkg-dev || return
    install_tool cargo-deb "$cargo_deb_version" || return
    export CARGO_DEB=$cache/tools/bin/cargo-deb
}

prepare_containers() {
    install_container_tools || return
    can_run_containers && make_image_base && return
    missing "a podman that can run containers" "$(tail -n 1 "$cache/containers.log")"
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
