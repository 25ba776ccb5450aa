# shellcheck shell=bash
# What runs the container image on a real kubelet: our scenarios, the Gateway API's conformance suite, and a shell.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

kubelet_scenarios() { # [SCENARIO...]
    local release name
    release=$(cat tests/released/latest)
    prepare_node
    CGO_ENABLED=0 go -C tests/kubernetes test -c -o "$NODE_IMAGES/scenarios" ./scenarios
    for name in "$@"; do
        [ -n "$("$NODE_IMAGES/scenarios" -test.list="^Test$name$")" ] || die "kubelet: there is no scenario $name"
    done
    provide 'the latest release'
    git archive "$release" node/package | tar --extract --directory "$NODE_IMAGES"
    add_troop_image released "$TROOP_RELEASES/troop-$release" "$NODE_IMAGES/node/package"
    [ $# -gt 0 ] || set -- '.*'
    rm -rf "$target/kubelet"
    "$TEST_CLUSTER" run "$NODE_IMAGES/scenarios" -test.v -test.timeout=1h -test.run="^Test($(IFS='|' && echo "$*"))$" \
        -test.parallel=3 -released-chart="$NODE_IMAGES/node/package/chart" -logs="$target/kubelet"
}

# The suite is unchanged.
conformance() { # [TEST...] [-- FLAG OF THE SUITE...]
    local module=sigs.k8s.io/gateway-api/conformance source name
    prepare_node
    say "building the suite: the first time takes some minutes"
    CGO_ENABLED=0 go -C tests/conformance test -c -vet=off -ldflags='-s -w' -o "$cache/go/conformance" "$module"
    CGO_ENABLED=0 go -C tests/conformance build -ldflags='-s -w' -o "$cache/go/echo-basic" "$module/echo-basic"
    source=$(go -C tests/conformance list -m -f '{{.Dir}}' "$module")
    while read -r _ name; do
        case $name in
            */echo-basic:*) add_program_image "$name" "$cache/go/echo-basic" ;;
            */coredns:*) add_program_image "$name" "$TEST_CLUSTER" ;;
        esac
    done < <(grep -rho --include='*.yaml' 'image: .*' "$source" | sort -u)
    "$TEST_CLUSTER" run tests/conformance/run.sh "$cache/go/conformance" "$target/conformance" "$@"
}

in_test_cluster() { # [COMMAND...]
    prepare_node
    [ $# -gt 0 ] || set -- "${SHELL:-sh}"
    "$TEST_CLUSTER" run "$@"
}

# Makes NODE_IMAGES, with the image that the chart names by default.
prepare_node() {
    provide 'a kubelet'
    if [ -z "${TROOP_BIN:-}" ]; then
        setup --debug
        build_troop
    fi
    NODE_IMAGES=$(mktemp -d)
    trap 'rm -rf "$NODE_IMAGES"' EXIT
    export NODE_IMAGES TROOP_BIN=${TROOP_BIN:-$target/debug/troop}
    say "building the images"
    add_troop_image "$(sed -n 's/^appVersion: //p' node/package/chart/Chart.yaml)" "$TROOP_BIN" node/package
    add_program_image localhost/pause:test "$TEST_CLUSTER"
    add_program_image localhost/echo:test "$TEST_CLUSTER"
}

add_troop_image() { # TAG PROGRAM DIRECTORY_OF_THE_RECIPE
    mkdir "$NODE_IMAGES/context"
    strip -o "$NODE_IMAGES/context/troop" "$2"
    cp "$3"/{Containerfile,entrypoint.sh} "$NODE_IMAGES/context"
    add_image "localhost/troop:$1" --build-arg BASE=localhost/troop-base --build-arg PROGRAM=prebuilt
}

# One static program, which is started by the name of the image.
add_program_image() { # NAME:TAG PROGRAM
    local name
    name=$(basename "${1%:*}")
    install -D "$2" "$NODE_IMAGES/context/$name"
    printf 'FROM scratch\nCOPY %s /\nENTRYPOINT ["/%s"]\n' "$name" "$name" >"$NODE_IMAGES/context/Containerfile"
    add_image "$1"
}

# Turns the context into an archive. The name is given only there, so that it replaces no image of the machine.
add_image() { # NAME:TAG [ARGUMENT OF PODMAN BUILD...]
    local id
    local -x CONTAINERS_CONF=$PWD/tests/compose/containers.conf
    id=$(podman build --quiet --pull=never --layers=false --isolation chroot --format docker "${@:2}" "$NODE_IMAGES/context")
    podman push --quiet "$id" "docker-archive:$NODE_IMAGES/$id.tar:$1"
    podman rmi "$id" >/dev/null
    rm -r "$NODE_IMAGES/context"
}
