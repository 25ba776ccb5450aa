//! The cluster-wide health of an upstream's targets, for `upstream show` and `target list`.
//!
//! Raft members are queried for their view of each target. Edge nodes cannot be queried, so the failures that they see
//! are taken from the cluster's health verdict.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use troop_api_types::cluster::ClusterStatus;
use troop_api_types::targets::{TargetCondition, TargetState, TargetWithHealth};
use troop_health::targets::{describe, node_list};
use troop_stdx::escaped;
use troop_web::query::encoded;

use crate::args::Target;
use crate::columns::{Column, render};
use crate::error::CommandError;

const COLUMNS: [Column; 4] = [
    ("TARGET", "target"),
    ("WEIGHT", "weight"),
    ("STATE", "state"),
    ("OPEN REQUESTS", "open_requests"),
];

/// Fetches `/upstreams/{upstream}/health?cluster=1`, and adds three fields to each row: the overall `state`, a `detail`
/// that says on which nodes the target is down and why, and the `open_requests` of the members that responded. `upstream` is a name or an id.
pub(super) fn targets(upstream: &str, target: &Target) -> Result<Vec<Value>, CommandError> {
    let mut rows = target.all(&format!("/upstreams/{}/health?cluster=1", encoded(upstream)))?;
    let status: ClusterStatus = match target.get("/troop/status") {
        // A role that is limited to some entities may not read the cluster status. It then sees only what Raft members
        // report, with node ids instead of names.
        Err(CommandError::Refused { status: 403, .. }) => ClusterStatus::default(),
        document => target.parse(&document?)?,
    };
    for row in &mut rows {
        let health: TargetWithHealth = target.parse(row)?;
        row["open_requests"] = json!(health.cluster.open_requests());
        let (state, detail) = summary(&health, &status);
        (row["state"], row["detail"]) = (json!(state), json!(detail));
    }
    rows.sort_by(|a, b| a["target"].as_str().cmp(&b["target"].as_str()));
    Ok(rows)
}

/// Renders the result of [`targets`] as a table. The details are printed below the table, so that a narrow terminal
/// does not truncate them.
pub(super) fn text(targets: &[Value]) -> String {
    if targets.is_empty() {
        return String::new();
    }
    let line = |row: &Value| {
        let (name, detail) = (row["target"].as_str()?, row["detail"].as_str()?);
        Some(format!("{} is {}\n", escaped(name), escaped(detail)))
    };
    let details: String = targets.iter().filter_map(line).collect();
    let gap = if details.is_empty() { "" } else { "\n" };
    format!("{}{gap}{details}", render(&COLUMNS, targets))
}

fn summary(target: &TargetWithHealth, status: &ClusterStatus) -> (TargetState, Option<String>) {
    let name_of = |id: &str| {
        let member = status.members.iter().find(|member| member.id.to_string() == id);
        member.map_or_else(|| format!("node {id}"), |member| member.name.clone())
    };
    let by_id = conditions(target, status);
    let named: Vec<_> = by_id
        .iter()
        .map(|(id, condition)| (name_of(id), condition))
        .collect();
    let down = describe(named.iter().map(|(name, condition)| (&**name, *condition)));
    let silent = target.cluster.nodes.keys().filter(|id| !by_id.contains_key(*id));
    let silent: Vec<String> = silent.map(|id| name_of(id)).collect();
    let mut states: Vec<_> = by_id.values().map(|condition| condition.state).collect();
    // The weight is the same on all nodes, so a drained target needs no report from each of them.
    if !silent.is_empty() && !states.contains(&TargetState::Drained) {
        states.push(TargetState::Unknown);
    }
    let silent = (!silent.is_empty()).then(|| {
        let names = node_list(silent.iter().map(String::as_str).collect());
        format!("in an unknown state on {names}, which did not respond")
    });
    let detail = down
        .into_iter()
        .chain(silent)
        .reduce(|down, silent| format!("{down}; {silent}"));
    (overall(&states), detail)
}

/// Returns the target's health as each node has reported it, keyed by node id.
fn conditions(target: &TargetWithHealth, status: &ClusterStatus) -> BTreeMap<String, TargetCondition> {
    let reasons = status.verdict.reasons.iter();
    let down = reasons.filter_map(|reason| reason.target.as_ref());
    let down = down.filter(|down| down.id.to_string() == target.id);
    let mut by_id: BTreeMap<_, _> = down.flat_map(|down| down.conditions.clone()).collect();
    // The cluster's health verdict is up to a second old, so a member's direct response overrides it.
    by_id.extend(target.cluster.conditions.clone());
    by_id
}

/// Combines the states that the nodes report for a target into one state. A node without health checks may never have
/// contacted the target, so its state does not contradict a node that reports the target as down.
fn overall(states: &[TargetState]) -> TargetState {
    let has = |state| states.contains(&state);
    match states {
        _ if has(TargetState::PartlyDown) => TargetState::PartlyDown,
        _ if has(TargetState::Down) && has(TargetState::Healthy) => TargetState::PartlyDown,
        _ if has(TargetState::Down) => TargetState::Down,
        [first, others @ ..] if others.iter().all(|other| other == first) => *first,
        _ => TargetState::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_disagree_or_are_silent_are_named() {
        let target = json!({
            "id": "a", "target": "a.test:80", "weight": 1, "health": "HEALTHY",
            "cluster": {"nodes": {"1": "HEALTHY", "2": "UNHEALTHY", "3": null}, "conditions": {
                "1": {"state": "healthy"}, "2": {"state": "down", "cause": "it is marked unhealthy"},
            }},
        });
        let found = summary(
            &serde_json::from_value(target).unwrap(),
            &ClusterStatus::default(),
        );
        let detail =
            "down on node 2: it is marked unhealthy; in an unknown state on node 3, which did not respond";
        assert_eq!(found, (TargetState::PartlyDown, Some(detail.to_owned())));
    }

    #[test]
    fn a_target_is_healthy_only_if_every_member_says_so() {
        let replies = ["healthy", "not_ejected", "unchecked", "down", "silent"];
        for case in 0..replies.len().pow(3) {
            let members =
                [1, replies.len(), replies.len().pow(2)].map(|step| replies[case / step % replies.len()]);
            let mut cluster = json!({"nodes": {}, "conditions": {}});
            for (id, reply) in ["1", "2", "3"].into_iter().zip(members) {
                cluster["nodes"][id] = json!((reply != "silent").then_some("HEALTHY"));
                if reply != "silent" {
                    cluster["conditions"][id] = json!({"state": reply});
                }
            }
            let target = json!({"id": "a", "target": "a.test:80", "weight": 1, "health": "HEALTHY", "cluster": cluster});
            let (state, _) = summary(
                &serde_json::from_value(target).unwrap(),
                &ClusterStatus::default(),
            );
            for good in &replies[..3] {
                assert_eq!(
                    json!(state) == *good,
                    members == [*good; 3],
                    "{members:?}: {state:?}"
                );
            }
            let is_down = matches!(state, TargetState::Down | TargetState::PartlyDown);
            assert_eq!(is_down, members.contains(&"down"), "{members:?}: {state:?}");
        }
    }
}
