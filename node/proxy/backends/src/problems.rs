//! Collects the problems of this node's upstreams for the health verdict. This runs once a second, outside of the
//! workers. An upstream without problems costs a few loads per backend and no allocation.

use crate::{condition::why_down, upstream::Upstream};
use std::sync::Arc;
use troop_api_types::targets::{DownTarget, DownTargets, SkippedZones, TargetCondition};
use troop_endpoints::{EndpointName, EndpointTable};
use troop_stdx::clock::MonotonicTime;

/// The maximum number of entries in each list of problems. It is small, because every node sends its lists to other
/// nodes each second.
const LISTED_MAX: usize = 10;

#[derive(Clone, Debug, Default)]
pub struct UpstreamProblems {
    pub down_targets: DownTargets,
    /// If this node has no zone, a message fragment that names the upstreams with `prefer_zone`.
    pub zone_missing: Option<String>,
    pub skipped_zones: SkippedZones,
}

impl UpstreamProblems {
    /// Collects the current problems. `services` yields the host and port of each service.
    pub fn of<'a>(
        upstreams: impl Iterator<Item = &'a Arc<Upstream>>,
        services: impl Iterator<Item = (&'a str, u16)>,
        endpoints: &EndpointTable,
    ) -> Self {
        let (mut listed, mut without_zone, now) = (Vec::new(), Vec::new(), MonotonicTime::now());
        let mut targets = Vec::new();
        for upstream in upstreams {
            if upstream.names_endpoints() {
                targets.extend(
                    upstream
                        .targets
                        .iter()
                        .map(|entry| (entry.target.host(), entry.target.port())),
                );
            }
            if upstream.lacks_node_zone() {
                without_zone.push(&upstream.name);
            }
            if may_have_down_targets(upstream, now) {
                let targets = upstream.status().targets.into_iter();
                let down = targets.filter(|target| target.condition.cause.is_some());
                listed.extend(down.map(|target| DownTarget {
                    id: target.id,
                    upstream: upstream.name.to_string(),
                    target: target.name,
                    // The counts change all the time, and a report is sent whenever it has changed.
                    condition: TargetCondition {
                        requests: None,
                        ..target.condition
                    },
                }));
            }
        }
        let total = listed.len();
        // Sort before truncating, so that nodes that see the same failures list the same targets.
        listed.sort_unstable_by(|a, b| (&a.upstream, &a.target).cmp(&(&b.upstream, &b.target)));
        listed.truncate(LISTED_MAX);
        let hosts = services.chain(targets);
        let (skipped_zones, unplaced) = match endpoints.zone.get() {
            Some(_) => (skipped_zones(hosts, endpoints), None),
            None => (SkippedZones::new(), first_needing_zone(hosts, endpoints)),
        };
        UpstreamProblems {
            down_targets: DownTargets { listed, total },
            skipped_zones,
            zone_missing: without_zone
                .iter()
                .min()
                .map(|first| match without_zone.len() {
                    1 => format!("upstream {first} balances over all zones"),
                    count => format!("{count} upstreams, such as {first}, balance over all zones"),
                })
                .or_else(|| unplaced.map(|host| format!("the requests for {host} go to all zones"))),
        }
    }
}

fn first_needing_zone<'a>(
    hosts: impl Iterator<Item = (&'a str, u16)>,
    endpoints: &EndpointTable,
) -> Option<&'a str> {
    let sets = endpoints.sets();
    let needs_zone = |(host, number): &(&str, u16)| {
        let port = EndpointName::parse(host).and_then(|name| sets.port(name, *number));
        port.is_some_and(|port| endpoints.zone.is_missing_for(port))
    };
    hosts.filter(needs_zone).map(|(host, _)| host).min()
}

fn skipped_zones<'a>(hosts: impl Iterator<Item = (&'a str, u16)>, endpoints: &EndpointTable) -> SkippedZones {
    let (sets, mut skipped) = (endpoints.sets(), SkippedZones::new());
    let Some(node_zone) = endpoints.zone.get() else {
        return skipped;
    };
    for (name, number) in hosts.filter_map(|(host, number)| Some((EndpointName::parse(host)?, number))) {
        let port = sets.port(name, number);
        for zone in port
            .into_iter()
            .flat_map(|port| port.zones_skipped_from(node_zone))
        {
            skipped
                .entry(name.set.to_owned())
                .or_default()
                .insert(zone.to_owned());
        }
        // Keep the alphabetically first names, so that the lists of different nodes can be compared.
        if skipped.len() > LISTED_MAX {
            skipped.pop_last();
        }
    }
    skipped
}

fn may_have_down_targets(upstream: &Upstream, now: MonotonicTime) -> bool {
    let backends = upstream.backends();
    let entries = backends.entries();
    // `chunk_by` works here because the backends of one target are adjacent.
    let targets_with_address = entries
        .chunk_by(|a, b| a.backend.target == b.backend.target)
        .count();
    targets_with_address < upstream.targets.len()
        || entries
            .iter()
            .any(|entry| why_down(entry, &upstream.checks, now).is_some())
}
