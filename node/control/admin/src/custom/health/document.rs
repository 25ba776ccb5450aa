//! Builds the JSON responses for the health of an upstream and its targets. With `?cluster=1`, a response also lists
//! the health as each node sees it, plus a summary. Nodes can disagree, and a target that only one node cannot reach
//! indicates a network problem.

use crate::node::traits::{AddressHealth, HostHealth, NodeHealthView, UpstreamHealth, Weights};
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use troop_api_types::targets::{ClusterHealth, HealthState};
use troop_catalog::Found;
use troop_schema::Record;

/// The health of one upstream's targets, as seen by this node and by the other nodes. This index is built once per page
/// of targets, because each node may report thousands of targets.
pub(super) struct TargetHealth<'a> {
    seen: Option<HostsByName<'a>>,
    views: Option<Vec<(u64, Option<HostsByName<'a>>)>>,
}

/// The balancer's state of each target, indexed by `host:port`.
struct HostsByName<'a> {
    upstream: &'a UpstreamHealth,
    hosts: HashMap<String, &'a HostHealth>,
}

impl<'a> HostsByName<'a> {
    fn of(upstream: &'a UpstreamHealth) -> Self {
        let name = |host: &HostHealth| format!("{}:{}", bracketed(&host.host), host.port);
        HostsByName {
            upstream,
            hosts: upstream.hosts.iter().map(|host| (name(host), host)).collect(),
        }
    }

    fn find(&self, target: &Record) -> Option<(&'a UpstreamHealth, &'a HostHealth)> {
        let name = target.get("target").and_then(Value::as_str)?;
        Some((self.upstream, self.hosts.get(name).copied()?))
    }
}

impl<'a> TargetHealth<'a> {
    pub(super) fn new(seen: Option<&'a UpstreamHealth>, views: Option<&'a [NodeHealthView]>) -> Self {
        let by_name = |view: &'a NodeHealthView| (view.node, view.health.as_ref().map(HostsByName::of));
        TargetHealth {
            seen: seen.map(HostsByName::of),
            views: views.map(|views| views.iter().map(by_name).collect()),
        }
    }

    pub(super) fn added_to(&self, mut target: Record) -> Record {
        let host = self.seen.as_ref().and_then(|seen| seen.find(&target));
        target.insert("health".into(), json!(health_state(host)));
        if let Some((seen, host)) = host {
            target.insert(
                "data".into(),
                of_host(host, |address| address_row(address, is_checked(seen, host))),
            );
        }
        if let Some(views) = &self.views {
            let state = |hosts: &HostsByName<'_>| health_state(hosts.find(&target));
            let states = views
                .iter()
                .map(|(node, hosts)| (*node, hosts.as_ref().map(state)));
            let conditions = views.iter().filter_map(|(node, hosts)| {
                // A node whose balancer does not have the target yet reports the default, empty condition.
                let host = hosts.as_ref()?.find(&target);
                let condition = host.map(|(_, host)| host.condition.clone());
                Some((node.to_string(), condition.unwrap_or_default()))
            });
            let merged = json!(ClusterHealth {
                conditions: conditions.collect(),
                ..merge(states.collect())
            });
            target.insert("cluster".to_owned(), merged);
        }
        target
    }
}

fn health_state(host: Option<(&UpstreamHealth, &HostHealth)>) -> HealthState {
    match host {
        Some((_, host)) if host.dns.is_err() => HealthState::DnsError,
        Some((seen, host)) if !is_checked(seen, host) => HealthState::HealthchecksOff,
        // Kong: a target is healthy if at least one of its addresses is healthy.
        Some((_, host)) if host.addresses.iter().any(|address| address.healthy) => HealthState::Healthy,
        Some(_) => HealthState::Unhealthy,
        None => HealthState::HealthchecksOff,
    }
}

/// Returns whether health checks apply to the target. Kong: targets with weight 0 are not checked.
fn is_checked(upstream: &UpstreamHealth, host: &HostHealth) -> bool {
    upstream.checks_on && host.node_weight > 0
}

fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

fn address_row(address: &AddressHealth, checks_on: bool) -> Value {
    let health = match (checks_on, address.healthy) {
        (false, _) => HealthState::HealthchecksOff,
        (true, true) => HealthState::Healthy,
        (true, false) => HealthState::Unhealthy,
    };
    json!({ "ip": address.ip.to_string(), "port": address.port, "weight": address.weight, "health": health })
}

fn of_host(host: &HostHealth, row: impl Fn(&AddressHealth) -> Value) -> Value {
    let (Ok(dns) | Err(dns)) = &host.dns;
    json!({
        "host": host.host,
        "port": host.port,
        "dns": dns,
        "nodeWeight": host.node_weight,
        "weight": of_weights(host.weight),
        "addresses": host.addresses.iter().map(row).collect::<Vec<_>>(),
    })
}

fn of_weights(weights: Weights) -> Value {
    let available = weights.total.saturating_sub(weights.unavailable);
    json!({ "total": weights.total, "unavailable": weights.unavailable, "available": available })
}

pub(super) fn of_upstream(
    upstream: &Found,
    seen: Option<&UpstreamHealth>,
    views: Option<&[NodeHealthView]>,
) -> Map<String, Value> {
    let balancer = balancer_health_state(seen);
    let health = if seen.is_some_and(|seen| seen.checks_on) {
        balancer
    } else {
        HealthState::HealthchecksOff
    };
    let plain = |address: &AddressHealth| {
        let ip = address.ip.to_string();
        json!({ "ip": ip, "port": address.port, "weight": address.weight, "healthy": address.healthy })
    };
    let hosts = seen.map(|seen| {
        seen.hosts
            .iter()
            .map(|host| of_host(host, plain))
            .collect::<Vec<_>>()
    });
    let details = json!({
        "healthy": seen.is_some_and(|seen| seen.healthy),
        "weight": of_weights(seen.map(|seen| seen.weight).unwrap_or_default()),
        "hosts": hosts.unwrap_or_default(),
    });
    let mut data = json!({
        "id": upstream.id.to_string(), "health": health, "balancer_health": balancer, "details": details,
    });
    if let Some(views) = views {
        data["cluster"] = json!(merge(balancer_states(views)));
    }
    Map::from_iter([("data".to_owned(), data), ("next".to_owned(), Value::Null)])
}

fn balancer_health_state(seen: Option<&UpstreamHealth>) -> HealthState {
    if seen.is_some_and(|seen| seen.healthy) {
        HealthState::Healthy
    } else {
        HealthState::Unhealthy
    }
}

fn balancer_states(views: &[NodeHealthView]) -> Vec<(u64, Option<HealthState>)> {
    let state = |seen: &UpstreamHealth| balancer_health_state(Some(seen));
    let states = views
        .iter()
        .map(|view| (view.node, view.health.as_ref().map(state)));
    states.collect()
}

/// Combines the health states that the nodes reported into a summary and a per-node map. The state is null for a node
/// that did not respond.
fn merge(states: Vec<(u64, Option<HealthState>)>) -> ClusterHealth {
    let mut health = states.iter().filter_map(|(_, state)| *state);
    let first = health.next();
    let health = match first {
        Some(first) if health.all(|state| state == first) => Some(first),
        Some(_) => Some(HealthState::Mixed),
        None => None,
    };
    let nodes = states
        .into_iter()
        .map(|(node, state)| (node.to_string(), state))
        .collect();
    ClusterHealth {
        health,
        nodes,
        ..ClusterHealth::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node: u64, healthy: Option<bool>) -> NodeHealthView {
        let health = healthy.map(|healthy| UpstreamHealth {
            checks_on: true,
            healthy,
            weight: Weights::default(),
            hosts: Vec::new(),
        });
        NodeHealthView { node, health }
    }

    fn check(views: &[NodeHealthView], expected: Value) {
        assert_eq!(json!(merge(balancer_states(views))), expected);
    }

    #[test]
    fn the_summary_is_mixed_when_nodes_disagree() {
        check(
            &[view(1, Some(true)), view(2, Some(true))],
            json!({"health": "HEALTHY", "nodes": {"1": "HEALTHY", "2": "HEALTHY"}}),
        );
        check(
            &[view(1, Some(true)), view(2, Some(false)), view(3, None)],
            json!({"health": "MIXED", "nodes": {"1": "HEALTHY", "2": "UNHEALTHY", "3": null}}),
        );
        check(&[view(1, None)], json!({"health": null, "nodes": {"1": null}}));
    }
}
