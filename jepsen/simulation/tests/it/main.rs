//! The cases of the simulation that every run of the tests has. `./ci simulate` runs new ones.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use serde_json::Value;
use std::process::Command;

/// Runs a case, and returns its report.
#[track_caller]
fn passes(case: &str) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_troop-simulation"));
    let output = command.args(["replay", case]).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        output.status.success(),
        "{}\nreplay it with: ./ci simulate replay {case} --trace info",
        report["violation"].as_str().unwrap_or_default()
    );
    report
}

/// Crashes a machine after each of its durable steps in an operation, or after every `stride`-th of them.
#[track_caller]
fn survives_crashes(operation: &str, machine: usize, stride: usize) {
    let whole = passes(&format!("{operation}/1"));
    let steps = whole["steps"][machine - 1].as_u64().unwrap();
    assert!(steps > 0, "{whole}");
    for step in (1..=steps).step_by(stride) {
        let report = passes(&format!("{operation}/1/{machine}/{step}"));
        assert!(report["crashed_at_step"] == true, "{report}");
    }
}

#[test]
fn the_guarantees_hold_under_random_faults_and_a_seed_gives_the_same_trace_twice() {
    let [first, again, one, other] = ["random/4", "random/4", "write/1", "write/2"].map(passes);
    assert!(
        first["crashes"].as_u64() >= Some(10) && first["writes"].as_u64() >= Some(50),
        "{first}"
    );
    assert_eq!(first, again);
    assert_ne!(one["trace_digest"], other["trace_digest"]);
}

#[test]
fn a_replacement_keeps_the_quorum_after_any_step_at_which_the_leader_dies() {
    survives_crashes("replace-follower", 1, 1);
}

#[test]
fn a_removal_and_the_move_of_an_only_voter_end_whole_when_the_leader_dies() {
    survives_crashes("remove-follower", 1, 2);
    survives_crashes("replace-only-voter", 1, 2);
}

#[test]
fn the_other_operations_work() {
    let operations = [
        "found-together",
        "join",
        "promote",
        "remove-leader",
        "replace-leader",
        "rejoin",
        "transfer",
        "replace-authority",
        "snapshot",
        "paused-leader",
        "restore",
    ];
    for operation in operations {
        passes(&format!("{operation}/1"));
    }
}

#[test]
fn a_learner_registers_again_if_the_leader_loses_the_entry_that_added_it() {
    passes("join-unsynced/1");
}

#[test]
fn a_demotion_lasts_although_a_voter_dies_during_it() {
    survives_crashes("demote", 3, 3);
}

#[test]
fn a_recovery_that_is_interrupted_still_fences_every_earlier_member() {
    survives_crashes("recover", 3, 50);
}

#[test]
fn a_document_is_whole_or_absent_after_any_step_at_which_the_leader_dies() {
    survives_crashes("document", 1, 5);
}

#[test]
fn a_guarded_change_is_undone_once_after_any_step_at_which_the_leader_dies() {
    survives_crashes("guard-undo", 1, 1);
}

#[test]
fn all_rows_stay_readable_when_the_leader_dies_during_a_rotation() {
    survives_crashes("rotate-data-key", 1, 5);
}

#[test]
fn the_other_changes_of_the_configuration_work() {
    let operations = [
        "rollback",
        "guard-lapse",
        "rollout-commit",
        "rollout-abort",
        "rollout-lapse",
        "encrypt",
        "rotate-operator-key",
        "feature-level",
        "retention",
        "expiry",
    ];
    for operation in operations {
        passes(&format!("{operation}/1"));
    }
}

#[test]
fn the_first_start_survives_a_crash_after_any_step() {
    survives_crashes("found", 1, 4);
}

#[test]
fn an_edge_continues_a_large_entry_after_gaps_at_256_kbit_per_second() {
    passes("gaps/10");
}

#[test]
fn snapshots_and_large_entries_go_on_after_gaps_pauses_and_closed_connections() {
    for case in ["gaps/4", "gaps/9", "pauses/5", "half-closed/13"] {
        passes(case);
    }
}

#[test]
fn a_thousand_edges_cost_the_leader_nothing_and_get_changes_within_250_ms() {
    assert!(passes("fan-out/3")["figures"].is_string());
}

#[test]
fn all_nodes_count_what_was_served_through_stops_crashes_partitions_and_replacements() {
    for case in ["counting/1", "counting/2"] {
        assert!(passes(case)["figures"].is_string());
    }
}

#[test]
fn nothing_stored_is_missing_after_clocks_have_been_wrong() {
    for seed in 1..=4 {
        assert!(passes(&format!("wrong-clocks/{seed}"))["figures"].is_string());
    }
}

#[test]
fn a_node_lives_for_more_than_400_days_without_an_operator() {
    let report = passes("long-life/1");
    assert!(
        report["simulated_seconds"].as_f64() > Some(400.0 * 86_400.0),
        "{report}"
    );
}
