# shellcheck shell=bash
# The Gateway API's own conformance suite, unchanged, against the Helm chart in a test cluster.
# Sourced by ./ci.
: "${cache:?}" "${target:?}"

conformance() { # [TEST...] [-- FLAG OF THE SUITE...]
    local module=sigs.k8s.io/gateway-api/conformance
    provide Kubernetes
    if [ -z "${TROOP_BIN:-}" ]; then
        setup --debug
        build_troop
    fi
    export TROOP_BIN=${TROOP_BIN:-$target/debug/troop} ECHO_BASIC_BIN=$cache/go/echo-basic
    say "building the suite: the first time takes some minutes"
    CGO_ENABLED=0 go -C tests/conformance test -c -vet=off -ldflags='-s -w' -o "$cache/go/conformance" "$module"
    CGO_ENABLED=0 go -C tests/conformance build -ldflags='-s -w' -o "$ECHO_BASIC_BIN" "$module/echo-basic"
    "$TEST_CLUSTER" run tests/conformance/run.sh "$cache/go/conformance" "$target/conformance" "$@"
}
