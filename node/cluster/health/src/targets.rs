//! Reports upstream targets that are down, with one reason for each target that names the nodes and the causes. Such a
//! reason is a warning that concerns no particular node, so it fails no check, and probes do not show it.

use crate::{observations::Observations, reason::reason};
use std::{cmp::Reverse, collections::BTreeMap};
use troop_api_types::{
    cluster::{Reason, ReasonCode},
    targets::{TargetCondition, TargetOnNodes, TargetState},
};

/// The most nodes that a message names for one cause, and the most causes that it names. Further nodes are only
/// counted.
const NAMED_MAX: usize = 3;

/// `others` are the reasons so far, which include the failing services.
pub(crate) fn reasons(seen: &Observations, others: &[Reason]) -> Vec<Reason> {
    let failing_service = |upstream: &str| {
        let mut services = seen
            .reports()
            .flat_map(|(_, report)| &report.self_report.failing_services);
        let is_reported = |id| others.iter().any(|reason| reason.service == Some(id));
        Some(
            services
                .find(|service| service.upstream.as_deref() == Some(upstream) && is_reported(service.id))?
                .id,
        )
    };
    let mut by_target: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, report) in seen.reports() {
        for down in &report.self_report.down_targets.listed {
            let nodes = by_target.entry((&down.upstream, &down.target, down.id));
            nodes.or_default().push((node, &down.condition));
        }
    }
    let reasons = by_target
        .into_iter()
        .filter_map(|((upstream, target, id), nodes)| {
            let by_name = nodes.iter().map(|(node, condition)| (&*node.name, *condition));
            let message = format!("target {target} of upstream {upstream} is {}", describe(by_name)?);
            let fix = format!("`troop upstream show {upstream}` lists all targets");
            let by_id = nodes
                .into_iter()
                .map(|(node, condition)| (node.id.to_string(), condition.clone()));
            Some(Reason {
                target: Some(TargetOnNodes {
                    id,
                    conditions: by_id.collect(),
                    failing_service: failing_service(upstream),
                }),
                ..reason(ReasonCode::TargetDown, message, fix)
            })
        });
    unlisted(seen).into_iter().chain(reasons).collect()
}

/// Reports a node that has more targets down than its report can list.
fn unlisted(seen: &Observations) -> Option<Reason> {
    let all = seen
        .reports()
        .map(|(node, report)| (&node.name, &report.self_report.down_targets));
    let incomplete = all.filter(|(_, down)| down.total > down.listed.len());
    let (name, down) = incomplete.max_by_key(|(_, down)| down.total)?;
    let message = format!(
        "{} targets are down on {name}, and not all of them are named here",
        down.total
    );
    let fix = "`troop upstream show NAME` lists all targets of an upstream";
    Some(reason(ReasonCode::TargetDown, message, fix))
}

/// Where and why a target is down, given its condition on each named node: "down on node-1, node-2: active health checks
/// fail (timeout)". Returns `None` if the target is down nowhere.
pub fn describe<'a>(nodes: impl Iterator<Item = (&'a str, &'a TargetCondition)>) -> Option<String> {
    let mut by_cause: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (name, condition) in nodes {
        if let Some(cause) = &condition.cause {
            let state = if condition.state == TargetState::Down {
                "down"
            } else {
                "partly down"
            };
            by_cause.entry((state, cause)).or_default().push(name);
        }
    }
    let mut groups: Vec<_> = by_cause.into_iter().collect();
    groups.sort_by_key(|(_, names)| Reverse(names.len()));
    let mut groups = groups.into_iter();
    let named = groups.by_ref().take(NAMED_MAX);
    let mut clauses: Vec<String> = named
        .map(|((state, cause), names)| format!("{state} on {}: {cause}", node_list(names)))
        .collect();
    let others: Vec<&str> = groups.flat_map(|(_, names)| names).collect();
    if !others.is_empty() {
        clauses.push(format!("it fails for other causes on {}", node_list(others)));
    }
    (!clauses.is_empty()).then(|| clauses.join("; "))
}

/// Joins the first few node names in alphabetical order, followed by the number of the remaining nodes.
pub fn node_list(mut names: Vec<&str>) -> String {
    names.sort_unstable();
    match names.len().saturating_sub(NAMED_MAX) {
        0 | 1 => names.join(", "),
        more => format!("{} and {more} more nodes", names[..NAMED_MAX].join(", ")),
    }
}
