#!/usr/bin/env bash
# Installs the chart, runs the conformance suite, and prints its results. `./ci conformance` starts it in a test cluster.
# Usage: run.sh SUITE OUTPUT_DIRECTORY [TEST...] [-- FLAG OF THE SUITE...]
set -euo pipefail

suite=$1
out=$2
shift 2
tests=()
while [ $# -gt 0 ] && [ "$1" != -- ]; do
    tests+=("$1")
    shift
done
[ $# -eq 0 ] || shift

install_chart() {
    # The aliases are for the feature GatewayInfrastructure.
    helm install troop "$(dirname "$0")/../../node/package/chart" --namespace troop --create-namespace \
        --set controller.gatewayAliases=true >/dev/null
    kubectl --namespace troop rollout status statefulset/troop --timeout=5m
    kubectl wait gatewayclass/troop --for=condition=Accepted --timeout=2m
}

# The suite takes the features to test from the status of the GatewayClass.
run_suite() { # FLAG...
    local selection=(-report-output="$out/report.yaml")
    [ ${#tests[@]} -eq 0 ] || selection=(-test.run="^TestConformance$/^($(IFS='|' && echo "${tests[*]}"))$")
    "$suite" -test.run='^TestConformance$' -test.v -test.timeout=1h -gateway-class=troop \
        -conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC,GATEWAY-TLS,GATEWAY-TCP,GATEWAY-UDP \
        -usable-address=192.0.2.200 -unusable-address=198.51.100.1 -cleanup-base-resources=false \
        -organization=troop -project=troop -url=https://troop.internal -contact=troop \
        -version="$("$TROOP_BIN" version | awk 'NR == 1 { print $2 }')" "${selection[@]}" "$@"
}

# Each test that ran, with its result.
results() {
    sed -nE 's|^ *--- (PASS\|FAIL): TestConformance/([^/ ]+) .*|\1 \2|p' "$out/suite.log"
}

# One row for each profile of the report, whose keys are in alphabetical order.
print_profiles() {
    echo 'profile       core tests extended tests  extended features claimed'
    awk '
        function row() {
            printf "%-13s %-10s %-15s %s\n", name, ratio("core"), ratio("extended"),
                features["supportedFeatures:"] + 0 " of " features["supportedFeatures:"] + features["unsupportedFeatures:"]
        }
        function ratio(level) { return passed[level] + 0 " of " all[level] + 0 }
        /^- core:/ { level = "core"; split("", passed); split("", all); split("", features) }
        /^  extended:/ { level = "extended" }
        /^    [a-z]/ { list = $1 }
        /^    - / { features[list]++ }
        /^      (Failed|Passed|Skipped):/ { all[level] += $2 }
        /^      Passed:/ { passed[level] = $2 }
        /^  name: GATEWAY/ { name = $2; row() }
    ' "$out/report.yaml" | sort
}

mkdir -p "$out"
rm -rf "$out/report.yaml" "$out/suite.log" "$out"/troop_*
# The logs of the nodes.
trap 'cp -r "$TEST_CLUSTER_DIRECTORY"/var/log/pods/troop_* "$out"' EXIT
install_chart
echo "running the suite; its output goes to $out/suite.log"
status=0
run_suite "$@" >"$out/suite.log" 2>&1 || status=1

for name in "${tests[@]}"; do
    results | grep -E " $name$" >/dev/null || { echo "NOT RUN: $name" && status=1; }
done
results | sed -n 's/^FAIL/FAILED:/p'
[ ! -f "$out/report.yaml" ] || print_profiles
[ -n "$(results)" ] || { tail -n 20 "$out/suite.log" && status=1; }
echo "$(results | grep -c ^PASS) passed, $(results | grep -c ^FAIL) failed"
exit "$status"
