# shellcheck shell=bash
# Fault tests and the endurance test on a real cluster. The fault tests of the test tiers have a fixed seed, so that two
# commits get the same faults.
# Sourced by ./ci.
: "${target:?}"

# Needs no privileges. It leaves out the workloads that judge times, since a short run on a busy machine cannot.
short_fault_test() {
    "$target/debug/troop-jepsen" run --nodes 3 --minutes 0.25 --seed 27 --network off --lasting 0 --at-once 1 \
        --faults kill-leader,kill-all,stop-one --workloads register,set,names,family,order,served --pace-ms 100 \
        --out "$target/faults/short"
}

# One fault of each family: processes, members, and in CI also the network and the disks.
sampled_fault_test() {
    # With these four and overlaps, the one lasting fault would stop all nodes, and none could name it.
    local faults=kill-majority,pause-leader,replace,fsync-fails at_once=1
    [ "${CI:-}" != true ] || faults+=,halves,power-all,disk-full,edge-alone at_once=2
    fault_test --minutes 1 --at-once "$at_once" --faults "$faults"
}

# Without arguments, each kind of fault happens once, which takes a quarter of an hour. Root can inject more kinds.
fault_test() { # [ARGUMENTS OF TROOP-JEPSEN RUN]
    local network=auto
    install_fault_tools
    # Without it, a machine that cannot make network namespaces would pass with the easier half of the faults.
    [ "${CI:-}" != true ] || network=on
    "$target/debug/troop-jepsen" run --nodes 3 --seed 27 --network "$network" "$@"
}

# Each greedy fault once, for 20 s. Needs no privileges. Snapshots are frequent, so that the store needs new files.
isolation_fault_test() {
    "$target/debug/troop-jepsen" run --nodes 3 --edges 0 --minutes 1 --seed 27 --network off --faults greedy \
        --workloads register,set --pace-ms 400 --snapshot-every 100 --out "$target/faults/isolation"
}

long_fault_run() { # [ARGUMENTS OF TROOP-JEPSEN RUN]
    setup --debug
    install_fault_tools
    build_troop --package troop-jepsen --bin troop-jepsen
    [ $# -gt 0 ] || set -- --nodes 5 --minutes 30
    "$target/debug/troop-jepsen" run "$@"
}

endurance_run() { # [ARGUMENTS OF TROOP-JEPSEN ENDURE]
    setup --debug
    build_troop --package troop-jepsen --bin troop-jepsen
    "$target/debug/troop-jepsen" endure "$@"
}

install_fault_tools() {
    [ "$(id -u)" -ne 0 ] || { need_command ip iproute2 && need_command mkfs.xfs xfsprogs; } || true
}
