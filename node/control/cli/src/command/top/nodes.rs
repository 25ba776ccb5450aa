//! The node table of `troop top`. It has one row per node, with unhealthy nodes first, and is followed by the cluster's
//! health warnings.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::{Value, json};
use troop_api_types::cluster::{ClusterStatus, MemberStatus};

use super::entities::Entities;
use super::figures::{fitting, rounded};
use crate::columns::{Column, render_within};
use crate::command::token::rows;

const COLUMNS: [Column; 10] = [
    ("ID", "id"),
    ("NAME", "name"),
    ("ROLE", "role"),
    ("REVISION", "revision"),
    ("LAG", "lag"),
    ("REQ/S", "requests_per_second"),
    ("5XX/S", "errors_per_second"),
    ("P50 MS", "p50_ms"),
    ("P99 MS", "p99_ms"),
    ("CONNS", "connections"),
];

/// The responses from one poll of the node.
pub(super) struct Sample {
    pub(super) at: Instant,
    /// The cluster status. Its member list is empty if the caller's role may not see the nodes.
    pub(super) status: ClusterStatus,
    /// The response to `/troop/traffic`, or JSON `null` if the caller's role may not see the nodes.
    pub(super) traffic: Value,
    /// The traffic per service, route, target or caller. It is `None` if it was not requested.
    pub(super) entities: Option<Entities>,
}

pub(super) struct Summary {
    status: ClusterStatus,
    nodes: Vec<Value>,
    attention: Vec<String>,
    entities: Option<Entities>,
}

impl Summary {
    pub(super) fn between(before: &Sample, now: &Sample) -> Self {
        let seconds = now.at.saturating_duration_since(before.at).as_secs_f64();
        let (old, new) = (by_id(&before.traffic), by_id(&now.traffic));
        let mut nodes = Vec::new();
        let mut attention = now.status.warnings.clone();
        for member in &now.status.members {
            let traffic = Traffic::between(
                old.get(&member.id).copied(),
                new.get(&member.id).copied(),
                seconds,
            );
            let failing = troop_health::traffic::problem(&member.name, traffic.requests, traffic.errors);
            let is_healthy = failing.is_none() && !has_problem(&now.status, member);
            nodes.push((is_healthy, row(member, now.status.leader, &traffic)));
            attention.extend(failing);
        }
        // Unhealthy nodes come first. The sort is stable, so the member order is otherwise preserved.
        nodes.sort_by_key(|(is_healthy, _)| *is_healthy);
        Summary {
            status: now.status.clone(),
            nodes: nodes.into_iter().map(|(_, node)| node).collect(),
            attention,
            entities: now.entities.clone(),
        }
    }

    pub(super) fn document(&self) -> Value {
        let mut document = json!({
            "leader": self.status.leader,
            "term": self.status.term,
            "quorum": self.status.quorum,
            "tolerates": self.status.verdict.tolerates,
            "nodes": self.nodes,
            "attention": self.attention,
        });
        if let Some(entities) = &self.entities {
            document["traffic"] = json!(entities.report);
        }
        document
    }

    /// Renders the node table and then the traffic table, which gets the remaining lines. Rows that do not fit into
    /// `height` are replaced by a count.
    pub(super) fn text(&self, width: Option<usize>, height: Option<usize>) -> String {
        let text = self.nodes_text(width, height);
        let room = height.map_or(usize::MAX, |height| {
            height.saturating_sub(text.lines().count() + 1)
        });
        let entities = self.entities.as_ref().map(|entities| entities.text(width, room));
        text + &entities.unwrap_or_default()
    }

    fn nodes_text(&self, width: Option<usize>, height: Option<usize>) -> String {
        if self.nodes.is_empty() {
            return "your role sees the traffic of its own entities, but not the nodes\n".to_owned();
        }
        let sum = |member: &str| {
            let rates = self.nodes.iter().filter_map(|node| node[member].as_f64());
            rounded(rates.sum())
        };
        let mut text = format!(
            "{}, term {}, {} requests/s, {} errors/s\n{}\n",
            troop_stdx::counted(self.nodes.len() as u64, "node"),
            self.status.term,
            sum("requests_per_second"),
            sum("errors_per_second"),
            troop_stdx::escaped(&self.status.verdict.summary)
        );
        // Five lines are reserved: two summary lines, the column headings, an empty line and a line for messages.
        let room = height.map_or(usize::MAX, |height| height.saturating_sub(5));
        let room_for_attention = self.attention.len().min(room / 3);
        let shown = fitting(self.nodes.len(), room - room_for_attention);
        text += &render_within(width, &COLUMNS, &self.nodes[..shown]);
        if shown < self.nodes.len() {
            text += &format!("… and {} more nodes\n", self.nodes.len() - shown);
        }
        if self.attention.is_empty() {
            return text + "\nall nodes are well\n";
        }
        text.push('\n');
        let left = room.saturating_sub(shown + usize::from(shown < self.nodes.len())) + 1;
        let shown = fitting(self.attention.len(), left);
        for line in &self.attention[..shown] {
            text += &format!("! {}\n", troop_stdx::escaped(line));
        }
        if shown < self.attention.len() {
            text += &format!("… and {} more\n", self.attention.len() - shown);
        }
        text
    }
}

fn by_id(traffic: &Value) -> BTreeMap<u64, &Value> {
    let nodes = rows(traffic, "nodes").iter();
    nodes
        .filter_map(|node| Some((node["id"].as_u64()?, node.get("traffic")?)))
        .filter(|(_, traffic)| traffic.is_object())
        .collect()
}

/// The traffic of one node between two samples. The rates are `None` for a node that has just started.
#[derive(Debug, Default, PartialEq)]
struct Traffic {
    requests_per_second: Option<Value>,
    errors_per_second: Option<Value>,
    requests: u64,
    errors: u64,
    p50_ms: Option<Value>,
    p99_ms: Option<Value>,
    connections: Option<u64>,
}

impl Traffic {
    fn between(before: Option<&Value>, now: Option<&Value>, seconds: f64) -> Self {
        let Some(now) = now else { return Traffic::default() };
        let connections = now["connections"].as_u64();
        // A counter that has decreased means that the node was restarted.
        let since = |member: &str| now[member].as_u64()?.checked_sub(before?[member].as_u64()?);
        let (Some(requests), Some(errors)) = (since("requests"), since("errors")) else {
            return Traffic {
                connections,
                ..Traffic::default()
            };
        };
        let rate = |count: u64| (seconds > 0.0).then(|| rounded(count as f64 / seconds));
        let times = times_between(before.unwrap_or(&Value::Null), now);
        Traffic {
            requests_per_second: rate(requests),
            errors_per_second: rate(errors),
            requests,
            errors,
            p50_ms: quantile_ms(&times, 0.5),
            p99_ms: quantile_ms(&times, 0.99),
            connections,
        }
    }
}

/// Returns the response time histogram for the period between two samples, as pairs of a bucket's upper bound in
/// microseconds and its count.
fn times_between(before: &Value, now: &Value) -> Vec<(u64, u64)> {
    let read = |traffic: &Value| -> BTreeMap<u64, u64> {
        let classes = traffic["response_times_us"].as_array().into_iter().flatten();
        classes
            .filter_map(|class| Some((class[0].as_u64()?, class[1].as_u64()?)))
            .collect()
    };
    let before = read(before);
    let counts = read(now).into_iter();
    let since = |(bound, count): (u64, u64)| {
        let known = before.get(&bound).copied().unwrap_or_default();
        (bound, count.saturating_sub(known))
    };
    counts.map(since).filter(|(_, count)| *count > 0).collect()
}

/// Estimates a quantile, in milliseconds, as the upper bound of the histogram bucket that contains it. The estimate is
/// at most 25 % too high.
fn quantile_ms(times: &[(u64, u64)], share: f64) -> Option<Value> {
    let total: u64 = times.iter().map(|(_, count)| count).sum();
    let rank = (total as f64 * share).ceil() as u64;
    let mut below = 0;
    let class = times.iter().find(|(_, count)| {
        below += count;
        below >= rank
    });
    class.map(|(bound, _)| rounded(*bound as f64 / 1e3))
}

fn row(member: &MemberStatus, leader: Option<u64>, traffic: &Traffic) -> Value {
    json!({
        "id": member.id,
        "name": member.name,
        "role": if leader == Some(member.id) { "leader" } else { member.role.as_str() },
        "revision": member.served_revision,
        "lag": member.lag,
        "requests_per_second": traffic.requests_per_second,
        "errors_per_second": traffic.errors_per_second,
        "p50_ms": traffic.p50_ms,
        "p99_ms": traffic.p99_ms,
        "connections": traffic.connections,
    })
}

/// Returns whether the member does not respond, or the cluster's health verdict reports a problem with it.
fn has_problem(status: &ClusterStatus, member: &MemberStatus) -> bool {
    let mut reasons = status.verdict.reasons.iter();
    !member.responds() || reasons.any(|reason| reason.node == Some(member.id))
}

#[cfg(test)]
mod tests;
